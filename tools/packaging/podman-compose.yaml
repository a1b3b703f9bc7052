# podman-compose merges this file into compose.yaml, and Docker's Compose ignores it. See raftkv manual containers.
# Before version 1.5, podman-compose runs each health check through /bin/sh. The image has no shell, so working nodes would be
# shown as unhealthy. With a later version, delete this file to get the check of compose.yaml.
services:
  raftkv-0: &without-check
    healthcheck: { disable: true }
  raftkv-1: *without-check
  raftkv-2: *without-check
