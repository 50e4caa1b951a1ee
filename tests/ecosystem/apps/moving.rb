# A Sidekiq job, and a producer that runs in Sidekiq's process, for moving.py.

require "sidekiq"
Redis.silence_deprecations = true if defined?(Redis) && Redis.respond_to?(:silence_deprecations=)

INTERVAL_SECONDS = 0.02
QUEUES = %w[now later].freeze
$stdout.sync = true

class Note
  include Sidekiq::Worker

  def perform(job)
    $stdout.write("done #{job}\n")
  end
end

def produce
  0.step do |number|
    job = "#{ENV.fetch("STAGE")}-#{number}"
    begin
      Note.set(queue: QUEUES[number % 2]).perform_async(job)
      $stdout.write("acknowledged #{job}\n")
    rescue StandardError => error
      $stdout.write("refused #{job} #{error.message}\n")
    end
    sleep INTERVAL_SECONDS
  end
end

Sidekiq.configure_server do |config|
  config.redis = { url: "redis://127.0.0.1:#{ENV.fetch("PORT")}" }
  config.logger.level = Logger::WARN
  config.on(:startup) { Thread.new { produce } }
end
