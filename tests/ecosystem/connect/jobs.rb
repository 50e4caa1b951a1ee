# A job for the Sidekiq of an example. Run as a program, it adds such jobs.

require "sidekiq"
Redis.silence_deprecations = true if defined?(Redis) && Redis.respond_to?(:silence_deprecations=)
require_relative "example"

NUMBERS_MAX = 10_000
INTERVAL_SECONDS = 0.04
$stdout.sync = true

class Note
  include Sidekiq::Worker

  def perform(number)
    $stdout.write("done #{number}\n")
  end
end

unless Sidekiq.server?
  NUMBERS_MAX.times do |number|
    begin
      Note.perform_async(number)
      $stdout.write("acknowledged #{number}\n")
    rescue StandardError => error
      warn error.inspect
    end
    sleep INTERVAL_SECONDS
  end
end
