// The address and the theme come before the first paint, then the module. No inline script: the manager's content security policy forbids it.
(function () {
  // What a page at another manager sent along may hold a session: it leaves the address before the module is loaded.
  if (location.hash.startsWith("#followed")) {
    window.followed = location.hash;
    history.replaceState(null, "", location.href.split("#")[0]);
  }
  try {
    var theme = localStorage.getItem("theme");
    if (theme === "light" || theme === "dark") document.documentElement.setAttribute("data-theme", theme);
  } catch (storageIsOff) { /* the system's theme holds */ }
  // The text editor is loaded on demand. A build without npm lacks the file, and the page falls back to a text area.
  window.loadTextEditor = function () { return import("/assets/editor.js"); };
  import("/assets/app.js").then(function (app) {
    return app.default({ module_or_path: "/assets/app_bg.wasm" });
  });
})();
