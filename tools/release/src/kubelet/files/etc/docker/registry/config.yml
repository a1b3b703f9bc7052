version: 0.1
storage:
  filesystem:
    rootdirectory: /run/registry
http:
  addr: 10.0.0.254:80
