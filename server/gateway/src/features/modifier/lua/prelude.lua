-- Returns a function that creates the globals of one request, so that no change by a script reaches the next request.
-- `format_error` converts an error to text, or raises it again after the script's deadline. `log` writes to the gateway's log.
-- `compile_chunk` compiles source text. `opens_libraries` is the `allow_open_libs` option.
local format_error, log, compile_chunk, traceback, opens_libraries = ...
local next, type, select, tostring, error, getmetatable = next, type, select, tostring, error, getmetatable
local concat, package, io, coroutine, string = table.concat, package, io, coroutine, string
local getfenv, setfenv, pcall, xpcall, _G = getfenv, setfenv, pcall, xpcall, _G

-- The functions below run in this environment, which scripts cannot access.
local prelude_env = {}
setfenv(1, prelude_env)

local function copy(from)
  local to = {}
  for name, value in next, from do to[name] = value end
  return to
end

local base = copy(_G)
for _, name in next, { "_G", "dofile", "gcinfo", "load", "loadfile", "module", "newproxy", "package", "require" } do
  base[name] = nil
end

local function format_result(ok, ...)
  if ok then return true, ... end
  return false, format_error((...))
end

function base.pcall(...) return format_result(pcall(...)) end
function base.xpcall(f, handler)
  return format_result(xpcall(f, function(err) return handler(format_error(err)) end))
end

function base.getfenv(target)
  if target == nil then target = 1 end
  if type(target) == "number" and target > 0 then target = target + 1 end
  local env = getfenv(target)
  if env == prelude_env then return getfenv(0) end
  return env
end
function base.setfenv(target, env)
  if type(target) == "number" and target > 0 then target = target + 1 end
  if getfenv(target) == prelude_env then error("'setfenv' cannot change environment of given object", 2) end
  local changed = setfenv(target, env)
  return changed
end

function base.print(...)
  local parts = {}
  for index = 1, select("#", ...) do parts[index] = tostring((select(index, ...))) end
  log(concat(parts, "\t"))
end

function base.collectgarbage() end

function base.loadstring(text, name) return compile_chunk(text, name) end
function base.load(reader, name)
  local parts = {}
  while true do
    local piece = reader()
    if piece == nil or piece == "" then return compile_chunk(concat(parts), name) end
    parts[#parts + 1] = piece
  end
end

local libraries = { "table" }
local string_metatable
if opens_libraries then
  libraries = { "table", "string", "math", "io", "os", "coroutine", "debug" }
  string_metatable = getmetatable("")
  base.debug = { traceback = traceback }

  -- KrakenD's Lua formats nil, booleans and tables with %s.
  local format, unpack = string.format, base.unpack
  base.string = copy(string)
  function base.string.format(pattern, ...)
    local values, count = { ... }, select("#", ...)
    for index = 1, count do
      if type(values[index]) ~= "number" then values[index] = tostring(values[index]) end
    end
    return format(pattern, unpack(values, 1, count))
  end

  base.os = copy(base.os)
  base.os.setlocale = nil
  function base.os.exit() error("a script cannot end the gateway", 2) end

  local resume = coroutine.resume
  base.coroutine = copy(coroutine)
  function base.coroutine.resume(...) return format_result(resume(...)) end

  local open = io.open
  function base.loadfile(path)
    local file, err = open(path, "rb")
    if not file then return nil, err end
    local text = file:read("*a")
    file:close()
    return compile_chunk(text, "@" .. path)
  end
  function base.dofile(path)
    local chunk, err = base.loadfile(path)
    if not chunk then error(err, 2) end
    return chunk()
  end
else
  base.coroutine = nil
end

-- Modules are reloaded for each request, like all other script state.
local path, gmatch, gsub = opens_libraries and package.path, opens_libraries and string.gmatch, opens_libraries and string.gsub
local function install_require(env)
  local package = { path = path, preload = {}, loaded = { _G = env } }
  for _, name in next, libraries do package.loaded[name] = env[name] end
  env.package = package
  function env.require(name)
    local module = package.loaded[name]
    if module ~= nil then return module end
    local loader, errors = package.preload[name], ""
    local file = gsub(name, "%.", "/")
    for pattern in gmatch(package.path, "[^;]+") do
      if loader then break end
      local err
      loader, err = base.loadfile((gsub(pattern, "%?", (gsub(file, "%%", "%%%%")))))
      errors = errors .. "\n\t" .. tostring(err)
    end
    if not loader then error("module '" .. name .. "' not found:" .. errors, 2) end
    module = loader(name)
    if module == nil then module = package.loaded[name] end
    if module == nil then module = true end
    package.loaded[name] = module
    return module
  end
end

local input, output = opens_libraries and io.input, opens_libraries and io.output
local stdin, stdout = opens_libraries and io.stdin, opens_libraries and io.stdout

return function()
  local env = copy(base)
  env._G = env
  for _, name in next, libraries do env[name] = copy(base[name]) end
  if opens_libraries then
    for name in next, string_metatable do string_metatable[name] = nil end
    string_metatable.__index = env.string
    input(stdin)
    output(stdout)
    install_require(env)
  end
  return env
end
