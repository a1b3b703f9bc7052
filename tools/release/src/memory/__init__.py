"""Shows that no mix of ordinary clients takes a node beyond its memory.

| module | content |
|---|---|
| `command` | the options, and the verdict of all runs |
| `mix`, `run` | draws the load of one seed; runs it, and reports |
| `cluster`, `cgroups` | the nodes and their data; their limits, and the samples of their memory |
| `clients`, `protocols` | the behaviour of each kind of client; its bytes on the wire |
| `bystanders` | near clients that time their requests; a crowd of new connections |
"""
