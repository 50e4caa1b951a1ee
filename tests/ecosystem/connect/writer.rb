# Appends numbers to a list, or to LISTS of them in turn, with the client of an example, and goes on after errors.

NUMBERS_MAX = 10_000
INTERVAL_SECONDS = 0.04
$stdout.sync = true

key, lists = ENV.fetch("KEY"), ENV.fetch("LISTS", 0).to_i
require_relative "example"
NUMBERS_MAX.times do |number|
  begin
    CLIENT.call("RPUSH", lists.positive? ? "#{key}:#{number % lists}" : key, number)
    $stdout.write("acknowledged #{number}\n")
  rescue StandardError => error
    warn error.inspect
  end
  sleep INTERVAL_SECONDS
end
