# The server address and the job class, shared by Sidekiq's client and worker.
require 'sidekiq'

server = { url: "redis://#{ARGV[1]}/0" }
Sidekiq.configure_client { |config| config.redis = server }
Sidekiq.configure_server do |config|
  config.redis = server
  config.average_scheduled_poll_interval = 1
end

# Work is one job.
class Work
  include Sidekiq::Worker
  sidekiq_options retry: 3
  sidekiq_retry_in { 1 }

  def perform(number)
    first = Sidekiq.redis { |redis| redis.hincrby('sidekiq:started', number, 1) } == 1
    raise "job #{number} fails on its first attempt" if first && (number % 7).zero?

    sleep 0.005
    Sidekiq.redis { |redis| redis.hincrby('sidekiq:done', number, 1) }
  end
end
