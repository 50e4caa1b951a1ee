# A job for Sidekiq, which takes it with BRPOP. Run as a program, this file adds such jobs until SIGTERM.

require "sidekiq"
Redis.silence_deprecations = true if defined?(Redis) && Redis.respond_to?(:silence_deprecations=)

JOBS_MAX = 1_000_000
INTERVAL_SECONDS = 0.01
$stdout.sync = true

sentinels = ENV.fetch("SENTINEL_PORTS").split.map { |port| { host: "127.0.0.1", port: port.to_i } }
options = { url: "redis://mymaster", sentinels: sentinels, role: :master }
Sidekiq.configure_client { |config| config.redis = options }
Sidekiq.configure_server { |config| config.redis = options }
Sidekiq.logger.level = Logger::WARN

class Note
  include Sidekiq::Worker

  def perform(number)
    $stdout.write("done #{number}\n")
  end
end

unless Sidekiq.server?
  is_stopping = false
  Signal.trap("TERM") { is_stopping = true }
  now = -> { Process.clock_gettime(Process::CLOCK_MONOTONIC, :millisecond) }
  pause = 0
  JOBS_MAX.times do |number|
    break if is_stopping

    start = now.call
    begin
      Note.perform_async(number)
      $stdout.write("acknowledged #{number}\n")
    rescue StandardError => error
      $stdout.write("failed #{error.inspect}\n")
    end
    # The first job also opens the connection.
    pause = [pause, now.call - start].max if number.positive?
    sleep INTERVAL_SECONDS
  end
  $stdout.write("pause #{pause}\n")
end
