#!/bin/sh
# Restores a backup into the first manager's empty volume, before that manager starts.
#
#   restore --wait    the init container: waits until the following has succeeded
#   restore FILE|-    through `kubectl exec`; takes the flags of `snapshot restore`
set -eu

if [ "${1:-}" != --wait ]; then
	krakend-cluster-manager snapshot restore --data-dir "$KRAKEND_CM_DATA_DIR" "$@"
	touch /tmp/restored
	exit
fi

# The other managers cannot form a group without the first, so they may start.
if [ "${POD_NAME##*-}" != 0 ] || [ -n "$(ls -A "$KRAKEND_CM_DATA_DIR" 2>/dev/null)" ]; then
	exit
fi
echo "waiting for: kubectl exec -i $POD_NAME -c restore -- restore - < BACKUP"
trap 'exit 143' TERM
until [ -e /tmp/restored ]; do
	sleep 1
done
