# workerd's settings for notes.js. The test gives the address and the folder.
using Workerd = import "/workerd/workerd.capnp";

const config :Workerd.Config = (
  sockets = [(name = "http", http = (), service = "notes")],
  services = [
    (name = "internet", network = (allow = [])),
    (name = "disk", disk = (writable = true)),
    (name = "notes", worker = (
      compatibilityDate = "2025-01-01",
      modules = [(name = "notes.js", esModule = embed "notes.js")],
      bindings = [(name = "NOTES", durableObjectNamespace = "Notes")],
      durableObjectNamespaces = [(className = "Notes", uniqueKey = "notes", enableSql = true)],
      durableObjectStorage = (localDisk = "disk"),
    )),
  ],
);
