#!/bin/bash
# Starts a Docker engine inside sandbox.sh, and returns when it answers. Logs to /var/log/dockerd.log.
set -euo pipefail
[ "$(hostname)" = sandbox ] || { echo 'run this inside sandbox.sh' >&2 && exit 2; }

# The engine writes into /opt/containerd and /etc/docker; an overlay keeps the latter off the machine.
mount -t tmpfs tmpfs /opt
mkdir -p /run/etc/upper /run/etc/work
mount -t overlay overlay -o lowerdir=/etc,upperdir=/run/etc/upper,workdir=/run/etc/work /etc
echo '127.0.0.1 localhost sandbox' >/etc/hosts
echo 'nameserver 127.0.0.1' >/etc/resolv.conf
echo '{}' >daemon.json
dockerd --config-file daemon.json --exec-opt native.cgroupdriver=cgroupfs --oom-score-adjust 0 </dev/null >/var/log/dockerd.log 2>&1 &
for _ in $(seq 120); do
	docker info >/dev/null 2>&1 && exit
	sleep 0.5
done
tail /var/log/dockerd.log >&2
exit 1
