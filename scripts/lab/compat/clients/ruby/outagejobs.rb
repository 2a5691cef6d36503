# Sidekiq with default settings: see outage_workers.go.
require 'sidekiq'

def server(db, way, *addrs)
  password = ENV.fetch('REDIS_PASSWORD')
  login = { db: db.to_i, password: password.empty? ? nil : password }
  return login.merge(url: "redis://#{addrs.first}") unless way == 'sentinel'

  sentinels = addrs.map { |addr| addr.split(':') }.map { |host, port| { host: host, port: port.to_i } }
  login.merge(url: 'redis://mymaster', sentinels: sentinels, role: :master)
end

# Report is the job.
class Report
  include Sidekiq::Worker

  def perform(name)
    $stdout.syswrite("ran #{name}\n")
  end
end

mode, *args = ARGV
if mode == 'enqueue'
  name, addr, *dbs = args
  dbs.each do |db|
    Sidekiq::Client.new(Sidekiq::RedisConnection.create(server(db, 'plain', addr))).push('class' => Report, 'args' => [name])
  end
else
  require 'sidekiq/cli'
  Sidekiq.redis = server(*args)
  $LOADED_FEATURES << File.expand_path(__FILE__) # Sidekiq insists on requiring a file, and this one has the job
  cli = Sidekiq::CLI.instance
  cli.parse(['--require', File.expand_path(__FILE__)])
  cli.run
end
