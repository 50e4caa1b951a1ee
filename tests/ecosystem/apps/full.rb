# A Sidekiq job and its producer, for full.py. The first job fails, and counts as done once it waits for its retry.

require "sidekiq"
require "sidekiq/api"
Redis.silence_deprecations = true if defined?(Redis) && Redis.respond_to?(:silence_deprecations=)
$stdout.sync = true

class Note
  include Sidekiq::Worker

  def perform(number, _text)
    raise "the first job fails" if number.zero?

    $stdout.write("done #{number}\n")
  end
end

Sidekiq.configure_server do |config|
  config.logger.level = Logger::WARN
  config.on(:startup) do
    Thread.new do
      sleep 0.1 while Sidekiq::RetrySet.new.size.zero?
      $stdout.write("done 0\n")
    end
  end
end

if $PROGRAM_NAME == __FILE__
  0.step do |number|
    Note.perform_async(number, "x" * 1000)
    puts "added #{number}"
  end
end
