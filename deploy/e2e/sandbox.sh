#!/bin/bash
# Runs a command in network, mount, pid, uts, ipc and cgroup namespaces of its own: sandbox.sh STATE COMMAND...
#
# The sandbox has no route out, and everything in it ends with the command. Its /var/lib and /var/log are directories in STATE,
# which is also its working directory. Ctrl-C deletes STATE, because it ends the caller too.
# Needs root, cgroup v2, and `catatonit` on the PATH.
set -euo pipefail

# These settings belong to no namespace, so the kubelet or Docker would change them for the whole machine. They get plain files
# instead, which already hold the values that they want.
mask_global_sysctls() {
	mkdir sysctl
	for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
		kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
		key=${setting%=*}
		echo "${setting#*=}" >"sysctl/${key//\//.}"
		mount --bind "sysctl/${key//\//.}" "/proc/sys/$key"
	done
}

if [ "$1" = --inside ]; then
	shift
	mkdir log lib hosts.d
	hostname sandbox
	echo '127.0.0.1 localhost sandbox' >hosts.d/hosts
	echo 'nameserver 127.0.0.1' >hosts.d/resolv.conf
	mount --bind hosts.d/hosts /etc/hosts
	mount --bind hosts.d/resolv.conf /etc/resolv.conf
	mount --bind lib /var/lib
	mount --bind log /var/log
	mount -t tmpfs tmpfs /run
	mount -t sysfs sysfs /sys
	mount -t cgroup2 cgroup2 /sys/fs/cgroup
	mask_global_sysctls
	mount --make-rshared /
	ip link set lo up
	exec "$@"
fi

self=$(realpath "$0")
state=$(realpath "$1")
cd "$state"
shift
hierarchy=$(awk '$3 == "cgroup2" { print $2; exit }' /proc/mounts)
cgroup=${hierarchy:?the sandbox needs cgroup v2}$(sed -n 's|^0::||p' /proc/self/cgroup)/sandbox-$$
mkdir "$cgroup"

# shellcheck disable=SC2317,SC2329 # the trap calls it
clean_up() {
	# `unshare --kill-child` takes pid 1 of the namespace with it, and the kernel ends the rest.
	[ -z "$child" ] || kill -KILL "$child" 2>/dev/null || true
	for _ in $(seq 100); do
		find "$cgroup" -depth -type d -exec rmdir {} + 2>/dev/null && return 0
		sleep 0.2
	done
	echo "cannot remove $cgroup" >&2
}
trap clean_up EXIT
trap 'trap - EXIT; clean_up; rm -rf --one-file-system "$state"; exit 130' INT TERM

(
	echo "$BASHPID" >"$cgroup/cgroup.procs"
	exec unshare --net --mount --pid --uts --ipc --cgroup --fork --kill-child --mount-proc catatonit -- "$self" --inside "$@"
) &
child=$!
status=0
wait "$child" || status=$?
child=
exit "$status"
