ENV["RAILS_ENV"] = "production"
require "rails"
require "active_record/railtie"
require "sqlite3"

class Shop < Rails::Application
  config.root = __dir__
  config.load_defaults 7.2
  config.eager_load = false
  config.logger = Logger.new(nil)
  config.secret_key_base = "test"
end
Shop.initialize!

class Counter < ActiveRecord::Base
  self.table_name = "counter"
end

def increment
  Counter.transaction do
    counter = Counter.first
    sleep 0.002
    counter.update!(n: counter.n + 1)
  end
  $stdout.syswrite "ok\n"
rescue ActiveRecord::ActiveRecordError => error
  $stdout.syswrite "failed: #{error.message.lines.first.chomp}\n"
end

if ARGV[0] == "migrate"
  ActiveRecord::Migration.verbose = false
  ActiveRecord::MigrationContext.new("db/migrate").migrate
  puts "Rails #{Rails.version}, sqlite3 #{SQLite3::VERSION}"
else # two forked processes of two threads, as Puma has them
  Counter.first
  ActiveRecord::Base.connection_pool.disconnect!
  $stdout.syswrite "ready\n"
  times = Integer($stdin.gets)
  2.times { fork { Array.new(2) { Thread.new { times.times { increment } } }.each(&:join) } }
  exit Process.waitall.all? { |_, status| status.success? }
end
