-- Makes the globals of one request: nothing that a script changes is there for the next one.
-- `told` gives an error as text and raises it again once the script's time is up, `say` writes to the log, `read` compiles a text.
-- `opens` is whether the script has all libraries, as KrakenD opens them.
local told, say, read, traceback, opens = ...
local next, type, select, tostring, error, getmetatable = next, type, select, tostring, error, getmetatable
local concat, package, io, coroutine, string = table.concat, package, io, coroutine, string
local getfenv, setfenv, pcall, xpcall, _G = getfenv, setfenv, pcall, xpcall, _G

-- The functions below have this environment, which no script gets hold of.
local own = {}
setfenv(1, own)

local function copy(from)
  local to = {}
  for name, value in next, from do to[name] = value end
  return to
end

local base = copy(_G)
for _, name in next, { "_G", "dofile", "gcinfo", "load", "loadfile", "module", "newproxy", "package", "require" } do
  base[name] = nil
end

local function caught(fine, ...)
  if fine then return true, ... end
  return false, told((...))
end

function base.pcall(...) return caught(pcall(...)) end
function base.xpcall(f, handler)
  return caught(xpcall(f, function(problem) return handler(told(problem)) end))
end

function base.getfenv(of)
  if of == nil then of = 1 end
  if type(of) == "number" and of > 0 then of = of + 1 end
  local env = getfenv(of)
  if env == own then return getfenv(0) end
  return env
end
function base.setfenv(of, env)
  if type(of) == "number" and of > 0 then of = of + 1 end
  if getfenv(of) == own then error("'setfenv' cannot change environment of given object", 2) end
  local changed = setfenv(of, env)
  return changed
end

function base.print(...)
  local parts = {}
  for at = 1, select("#", ...) do parts[at] = tostring((select(at, ...))) end
  say(concat(parts, "\t"))
end

function base.collectgarbage() end

function base.loadstring(text, name) return read(text, name) end
function base.load(pieces, name)
  local all = {}
  while true do
    local piece = pieces()
    if piece == nil or piece == "" then return read(concat(all), name) end
    all[#all + 1] = piece
  end
end

local libraries = { "table" }
local strings
if opens then
  libraries = { "table", "string", "math", "io", "os", "coroutine", "debug" }
  strings = getmetatable("")
  base.debug = { traceback = traceback }

  -- KrakenD's Lua formats nil, booleans and tables with %s.
  local format, unpack = string.format, base.unpack
  base.string = copy(string)
  function base.string.format(pattern, ...)
    local values, count = { ... }, select("#", ...)
    for at = 1, count do
      if type(values[at]) ~= "number" then values[at] = tostring(values[at]) end
    end
    return format(pattern, unpack(values, 1, count))
  end

  base.os = copy(base.os)
  base.os.setlocale = nil
  function base.os.exit() error("a script cannot end the gateway", 2) end

  local resume = coroutine.resume
  base.coroutine = copy(coroutine)
  function base.coroutine.resume(...) return caught(resume(...)) end

  local open = io.open
  function base.loadfile(path)
    local file, problem = open(path, "rb")
    if not file then return nil, problem end
    local text = file:read("*a")
    file:close()
    return read(text, "@" .. path)
  end
  function base.dofile(path)
    local chunk, problem = base.loadfile(path)
    if not chunk then error(problem, 2) end
    return chunk()
  end
else
  base.coroutine = nil
end

-- Modules are loaded anew for each request, as everything else.
local path, gmatch, gsub = opens and package.path, opens and string.gmatch, opens and string.gsub
local function with_modules(env)
  local package = { path = path, preload = {}, loaded = { _G = env } }
  for _, name in next, libraries do package.loaded[name] = env[name] end
  env.package = package
  function env.require(name)
    local module = package.loaded[name]
    if module ~= nil then return module end
    local loader, problems = package.preload[name], ""
    local file = gsub(name, "%.", "/")
    for pattern in gmatch(package.path, "[^;]+") do
      if loader then break end
      local problem
      loader, problem = base.loadfile((gsub(pattern, "%?", (gsub(file, "%%", "%%%%")))))
      problems = problems .. "\n\t" .. tostring(problem)
    end
    if not loader then error("module '" .. name .. "' not found:" .. problems, 2) end
    module = loader(name)
    if module == nil then module = package.loaded[name] end
    if module == nil then module = true end
    package.loaded[name] = module
    return module
  end
end

local input, output = opens and io.input, opens and io.output
local stdin, stdout = opens and io.stdin, opens and io.stdout

return function()
  local env = copy(base)
  env._G = env
  for _, name in next, libraries do env[name] = copy(base[name]) end
  if opens then
    for name in next, strings do strings[name] = nil end
    strings.__index = env.string
    input(stdin)
    output(stdout)
    with_modules(env)
  end
  return env
end
