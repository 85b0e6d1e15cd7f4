#!/bin/bash
# Machines with systemd as pid 1, inside sandbox.sh. Machine N is named mN, has the address 10.56.0.N, and logs to /var/log/mN.log.
#
#   systemd.sh boot N ROOT        returns when it has booted
#   systemd.sh exec N COMMAND...  runs a command on it as root
set -euo pipefail
[ "$(hostname)" = sandbox ] || { echo 'run this inside sandbox.sh' >&2 && exit 2; }
number=$2
cgroup=/sys/fs/cgroup/m$number

case $1 in
boot)
	if ! ip link show br0 >/dev/null 2>&1; then
		ip link add br0 type bridge
		ip addr add 10.56.0.254/24 dev br0
		ip link set br0 up
	fi
	mkdir "$cgroup"
	(
		echo "$BASHPID" >"$cgroup/cgroup.procs"
		SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 exec systemd-nspawn --boot --directory "$3" --machine "m$number" --register=no \
			--keep-unit --network-bridge=br0 --link-journal=no --resolv-conf=off --console=read-only \
			--rlimit=NOFILE=1024:"$(ulimit -Hn)"
	) </dev/null >"/var/log/m$number.log" 2>&1 &
	for _ in $(seq 120); do
		if "$0" exec "$number" systemctl is-active --quiet multi-user.target 2>/dev/null; then
			exec "$0" exec "$number" sh -ec "ip addr add 10.56.0.$number/24 dev host0; ip link set host0 up"
		fi
		sleep 0.5
	done
	tail "/var/log/m$number.log" >&2
	exit 1
	;;
exec)
	shift 2
	read -r init <"$cgroup/payload/init.scope/cgroup.procs"
	exec env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root \
		"$(command -v nsenter)" --target "$init" --mount --uts --ipc --net --pid --root --wd "$@"
	;;
esac
