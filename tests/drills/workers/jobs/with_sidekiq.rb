# A job for Sidekiq. Run as a program, this file is its producer.

require "sidekiq"
Redis.silence_deprecations = true if defined?(Redis) && Redis.respond_to?(:silence_deprecations=)
ENV["REDIS_URL"] = "redis://127.0.0.1:#{ENV.fetch("PORT")}"

def note(event, job = "")
  File.write(ENV.fetch("JOURNAL"), "#{event} #{job}\n", mode: "a")
end

class Work
  include Sidekiq::Worker

  def perform(job)
    note("done", job)
  end
end

if Sidekiq.server?
  note("loaded")
  sleep 0.1 until File.exist?("start")
else
  $stdin.each_line(chomp: true) do |job|
    Work.perform_async(job)
    note("accepted", job)
  rescue StandardError => error
    warn error.inspect
    note("refused", job)
  end
end
