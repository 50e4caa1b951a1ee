# The Sidekiq side of `spill`: one call of its API on a backlog, whose seconds it prints.
#
#   ruby spill.rb PORT ORDER
#
# The order `add` must come before the backlog, so that its jobs are the oldest.

require "sidekiq"
require "sidekiq/api"

Redis.silence_deprecations = true if defined?(Redis) && Redis.respond_to?(:silence_deprecations=)
Sidekiq.configure_client { |config| config.redis = {url: "redis://127.0.0.1:#{ARGV[0]}", timeout: 60} }
Sidekiq.logger.level = Logger::WARN

OLDEST = "oldest"
LISTED = 10_000
queue, scheduled = Sidekiq::Queue.new, Sidekiq::ScheduledSet.new

def removes(count, set)
  before = set.size
  yield
  raise "#{before - set.size} jobs were removed, not #{count}" unless set.size == before - count
end

began = Time.now
case ARGV[1]
when "add"
  job = {"class" => "Mail", "args" => [], "jid" => OLDEST}
  [job, job.merge("at" => Time.now.to_f + 86_400)].each { |one| Sidekiq::Client.push(one) }
when "list"
  raise "no latency" unless queue.latency.positive? && Sidekiq::Stats.new.enqueued == queue.size
  [queue, scheduled].each { |set| raise "jobs are missing" unless set.first(LISTED).size == [LISTED, set.size].min }
when "delete"
  oldest = Sidekiq.redis { |redis| redis.lindex("queue:default", -1) }
  removes(1, queue) { Sidekiq::JobRecord.new(oldest, queue.name).delete }
when "find"
  removes(1, scheduled) { scheduled.find_job(OLDEST).delete }
when "clear"
  [queue, scheduled].each { |set| removes(set.size, set) { set.clear } }
else
  abort "unknown order"
end
puts Time.now - began
