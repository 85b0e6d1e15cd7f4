#!/bin/sh
# Builds a stand-in for KrakenD's Debian package: krakend-deb.sh OUTPUT.deb
#
# It treats the user `krakend` as the real one does (builder/scripts in krakend-ce): created without a group before the
# installation, and deleted after every upgrade, removal and purge. Its program only fails.
set -eu
umask 022
tree=$(mktemp -d)
trap 'rm -rf "$tree"' EXIT
mkdir -p "$tree/DEBIAN" "$tree/usr/bin" "$tree/etc/krakend"
printf '%s\n' 'Package: krakend' 'Version: 2.13.8' 'Architecture: all' 'Maintainer: nobody <root@localhost>' \
	'Description: stand-in for tests' >"$tree/DEBIAN/control"
echo /etc/krakend/krakend.json >"$tree/DEBIAN/conffiles"
echo '{"version": 3}' >"$tree/etc/krakend/krakend.json"
printf '#!/bin/sh\nexit 1\n' >"$tree/usr/bin/krakend"
printf '#!/bin/sh\nid krakend >/dev/null 2>&1 || adduser --quiet --system --no-create-home krakend\n' >"$tree/DEBIAN/preinst"
printf '#!/bin/sh\ndeluser --quiet --system krakend || true\n' >"$tree/DEBIAN/postrm"
chmod 755 "$tree" "$tree/usr/bin/krakend" "$tree/DEBIAN/preinst" "$tree/DEBIAN/postrm"
dpkg-deb --root-owner-group --build "$tree" "$1" >/dev/null
