#!/bin/sh
# The contract of KrakenD's official image: `krakend` is implied before a flag or one of its commands, any other command runs
# as given, and the gateway never runs as root.
set -e

case ${1:--} in
-* | run | check | validate | audit | version | help | check-plugin | test-plugin) set -- krakend "$@" ;;
esac

name=${1#/usr/bin/}
if [ "$(id -u)" = 0 ] && { [ "$name" = krakend ] || [ "$name" = krakend-node ]; }; then
	program=/usr/bin/$name
	shift
	# BusyBox's way to change the user and exec. The empty pid file turns off its search for a running instance.
	exec start-stop-daemon -S -p /dev/null -c krakend:krakend -x "$program" -- "$@"
fi
exec "$@"
