#!/bin/sh
# Publishes a fleet's configuration from /etc/krakend: publish start|finish [FLAG...]
#
#   start     runs beside the roll of the fleet's pods, and publishes only what they need to become ready
#   finish    runs after the roll, publishes a changed configuration, and reports how its rollout ends
#
# Each FLAG goes to every publication, and $ROLLOUT_FLAGS to all but a fleet's first. $FLEET names the fleet.
# $NEW_PODS is a DNS name of the pods with the current pod template, or empty if the fleet has no replicas.
# After $TIMEOUT_S seconds the Job fails, and the rollout goes on without it.
set -euf
# $ROLLOUT_FLAGS has a flag on each line, because a value may contain spaces.
IFS='
'

EXIT_REFUSED=3

cli() { krakend-cluster-manager "$@"; }

# This upgrade may have given the pods what they lacked when they refused the same content.
publish_and_wait() {
	# shellcheck disable=SC2086 # a list of flags
	cli config publish /etc/krakend --fleet="$FLEET" --if-changed --retry-unprepared --message="From Helm" \
		--wait --timeout="${TIMEOUT_S:-1500}s" $ROLLOUT_FLAGS "$@"
}

start() {
	cli config publish /etc/krakend --fleet="$FLEET" --if-empty --message="First version, from Helm" "$@"
	[ -n "$NEW_PODS" ] || return 0
	echo "waiting for a pod of $NEW_PODS"
	# The managers do not list a pod that waits for a seat. Kubernetes gives up on a Deployment after the same time.
	status=0
	cli nodes probe "$NEW_PODS:7080" --timeout=10m || status=$?
	case $status in
	0) echo "the pods can run the serving version" ;;
	"$EXIT_REFUSED")
		echo "the new pods cannot run the serving version, so the configuration is published first"
		# This upgrade may lift an enforced policy, but only after the pods are ready.
		# Any error is final. Helm leaves the Job of a failed upgrade behind, and a later attempt could overwrite newer content.
		publish_and_wait --defer-to-policy "$@" || return "$EXIT_REFUSED"
		;;
	*) echo "no new pod has started: see the Deployment's events" ;;
	esac
}

mode=$1
shift
case $mode in
start) start "$@" ;;
finish) publish_and_wait "$@" ;;
esac
