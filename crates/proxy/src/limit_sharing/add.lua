-- Advances the arrival times (GCRA) of clients of one namespace. Returns for each the time until it is idle.
-- All times are microseconds on the clock of this server.
--
-- KEYS: the clients of the namespace, and the namespaces; both are scored by the time at which they are idle. Then the
-- time of the last call for the namespace.
-- ARGV: the namespace, then for each client its digest, the cost of its requests, and the age of the first one.
local clients, namespaces, clock = KEYS[1], KEYS[2], KEYS[3]
local MAX_CLIENTS = 65536
-- Requests count from their arrival, but at most this far back. Idle clients are kept for as long.
local MAX_AGE = 5e6

local time = redis.call('TIME')
local now = time[1] * 1e6 + time[2]

local function integer(number)
  return string.format('%.0f', number)
end

-- Removes idle members, and lets the set expire with its last one, whose time it returns.
local function expire(set)
  redis.call('ZREMRANGEBYSCORE', set, '-inf', integer(now - MAX_AGE))
  local last = redis.call('ZREVRANGE', set, 0, 0, 'WITHSCORES')[2]
  if last then
    redis.call('PEXPIRE', set, integer((last + MAX_AGE - now) / 1000 + 1))
  end
  return last
end

local previous = tonumber(redis.call('ZSCORE', clock, 'last')) or 0
-- A server without free memory rejects only the first write of a script, and only one that adds data.
redis.call('ZADD', clock, integer(now), 'last')
if now < previous then
  -- The clock was set back, so all clients would seem to owe that time.
  redis.call('ZREMRANGEBYRANK', clients, 0, -1)
end

local ahead = {}
for at = 2, #ARGV, 3 do
  local known = tonumber(redis.call('ZSCORE', clients, ARGV[at])) or 0
  -- Also beyond the burst: what the replicas have allowed in excess is paid back.
  local arrival = math.max(known, now - math.min(ARGV[at + 2], MAX_AGE)) + ARGV[at + 1]
  redis.call('ZADD', clients, integer(arrival), ARGV[at])
  ahead[#ahead + 1] = math.max(arrival - now, 0)
end

redis.call('ZREMRANGEBYRANK', clients, 0, -MAX_CLIENTS - 1)
local last = expire(clients)
redis.call('PEXPIRE', clock, integer(((last or now) + MAX_AGE - now) / 1000 + 1))
if last then
  redis.call('ZADD', namespaces, last, ARGV[1])
  expire(namespaces)
end
return ahead
