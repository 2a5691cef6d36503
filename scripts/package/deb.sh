#!/bin/sh
# Adds the metadata of a Debian package to the files in ROOT, and packs them: deb.sh ROOT CONTROL VERSION ARCH OUTPUT
# Whoever distributes the packages sets MAINTAINER to "Name <address>". The project has no mailbox, so the default
# address is in a reserved domain.
set -eu

root=$1 control=$2 version=$3 arch=$4 output=$5
maintainer=${MAINTAINER:-The phonond authors <maintainers@phonond.invalid>}
name=$(sed -n 's/^Package: //p' "$control")
doc=$root/usr/share/doc/$name

cp LICENSE "$doc/copyright"
cp CHANGELOG.md "$doc"
# A version with a hyphen has a Debian revision, and its changelog another name.
case $version in
*-*) changelog=changelog.Debian.gz ;;
*) changelog=changelog.gz ;;
esac
gzip -9n >"$doc/$changelog" <<END
$name ($version) unstable; urgency=medium

  * See /usr/share/doc/$name/CHANGELOG.md.

 -- $maintainer  $(date -R -u -d "@${SOURCE_DATE_EPOCH:-$(date +%s)}")
END

cat >"$root/DEBIAN/control" <<END
$(cat "$control")
Version: $version
Architecture: $arch
Maintainer: $maintainer
Installed-Size: $(du -sk --exclude=DEBIAN "$root" | cut -f1)
END
(cd "$root" && find . -type f ! -path './DEBIAN/*' -printf '%P\0' | sort -z | xargs -0 md5sum >DEBIAN/md5sums)
chmod -R u+w,go-w,a+rX "$root"
dpkg-deb --root-owner-group --build "$root" "$output" >/dev/null
echo "$output"
