#!/bin/sh
# Gives a stopped manager's files from the user krakend, as which releases before 0.5 ran it, to krakend-manager.
# The package runs this once. After upgrading from an archive, run it yourself, as root.
set -eu

old=krakend
new=krakend-manager
state=/var/lib/krakend-cluster-manager

# Prints "KEY PATH" for each path that the unit's variables and flags name.
unit_paths() {
	systemctl show --property=Environment --property=ExecStart krakend-cluster-manager.service 2>/dev/null |
		grep -oE '(KRAKEND_CM_|--)[A-Za-z_-]*(FILE|file|DIR|dir|SETTINGS|settings)[= ][^ ;"]+' |
		sed -E 's/^(KRAKEND_CM_|--)//; s/[= ]/: /' | file_paths
}

# Prints "KEY PATH" for each path in the settings on standard input. A value may be a list, of PATH or FLEET=PATH.
file_paths() {
	awk '{ sub(/(^|[ \t])#.*/, "") }
		match($0, /^[A-Za-z_-]+ *:/) { key = tolower(substr($0, 1, RLENGTH - 1)); gsub(/ /, "", key); gsub(/-/, "_", key) }
		key ~ /(_file|_dir|^settings)$/ {
			count = split($0, items, ",")
			for (i = 1; i <= count; i++) if (match(items[i], /\/.*[^] \t"\047]/)) print key, substr(items[i], RSTART, RLENGTH)
		}'
}

all_paths() {
	named=$(printf 'settings /etc/krakend/cluster-manager.yml\n' && unit_paths)
	echo "$named"
	echo "$named" | while read -r key path; do
		if [ "$key" = settings ] && [ -f "$path" ]; then
			file_paths <"$path"
		fi
	done
	echo "join_token_file /etc/krakend/manager-join-token"
	# Last, because the package takes this directory's owner as the sign that the work is done.
	echo "data_dir $state"
}

# Lets the manager pass through directories that only krakend may enter.
open_parents() { # PATH
	parent=$(dirname "$1")
	while [ "$parent" != / ]; do
		if [ -n "$(find "$parent" -maxdepth 0 \( -user $old -o -group $old \) ! -perm -o+x)" ]; then
			chgrp $old "$parent"
			chmod g+x "$parent"
			usermod --append --groups $old $new
		fi
		parent=$(dirname "$parent")
	done
}

# A node on this machine may use the same certificate or join secret, and must not lose it.
is_shared() { # KEY
	case $1 in
	https_* | join_secret_file | influx_ca_file) [ -d /var/lib/krakend-node ] ;;
	*) false ;;
	esac
}

adopt() { # KEY PATH
	open_parents "$2"
	if is_shared "$1"; then
		find "$2" -maxdepth 1 ! -type l \( -user $old -o -group $old \) -exec chown $new:$old {} + -exec chmod ug+rX {} + \
			-printf "%p stays readable by $old, as which a node on this machine runs\n"
	elif [ "$1" = data_dir ]; then
		chown -R --from=$old $new:$new "$2"
		chown -R --from=:$old :$new "$2"
	else
		find "$2" -maxdepth 1 \( -samefile "$2" -o -type f \) -exec chown --from=$old $new {} + -exec chown --from=:$old :$new {} +
	fi
}

all_paths | while read -r key path; do
	if path=$(realpath --canonicalize-existing --quiet "$path"); then
		adopt "$key" "$path"
	fi
done
