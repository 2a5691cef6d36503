# Counts with redis-client, the driver of Sidekiq 7 and redis-rb 5, while nodes fail: see failover_libraries.go.
Gem.paths = { 'GEM_PATH' => [File.join(__dir__, 'gems'), *Gem.path].join(':') } # see fetch-gems.sh
require 'redis-cluster-client'

mode, key, *addrs = ARGV
password = ENV.fetch('REDIS_PASSWORD')
seeds = addrs.map { |addr| addr.split(':') }.map { |host, port| { host: host, port: port.to_i } }
config =
  if mode == 'sentinel'
    RedisClient.sentinel(name: 'mymaster', sentinels: seeds, password: password)
  else
    RedisClient.cluster(nodes: seeds, replica: true, password: password)
  end

$stdout.sync = true
client = nil
loop do
  begin
    client ||= config.new_client
    value = client.call('INCR', key)
    client.call('GET', key) if mode == 'cluster'
    puts value
  rescue RedisClient::Error => e
    puts e.inspect
  end
  sleep 0.05
end
