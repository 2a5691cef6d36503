# Sidekiq with three queues: see queues.go.
require_relative 'work'

mode, _, jobs = ARGV
queues = %w[critical default low]

if mode == 'enqueue'
  jobs.to_i.times do |n|
    work = Work.set(queue: queues[n % 3])
    (n % 10).zero? ? work.perform_in(1, n) : work.perform_async(n)
  end
else
  require 'sidekiq/cli'
  cli = Sidekiq::CLI.instance
  cli.parse(['--concurrency', '2', '--require', "#{__dir__}/work.rb"] + queues.flat_map { |q| ['--queue', q] })
  cli.run
end
