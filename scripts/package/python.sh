#!/bin/sh
# Builds the packages of client/python in bin: a wheel, a source archive, and python3-phonond_VERSION_all.deb. It needs only Debian's
# Python with setuptools and wheel, and downloads nothing. Run it from the repository's root: [VERSION=1.2.3] scripts/package/python.sh
set -eu

versions=$(GOOS='' GOARCH='' go run ./scripts/version -packages)
debian=${versions#* }
# PEP 440 requires 0.2.1.dev935+1ff3b98 instead of 0.2.1-dev.20261222.935+1ff3b98.
version=$(echo "${versions% *}" | sed -E 's/^v//; s/-dev(\.[0-9]+)?\.([0-9]+)/.dev\2/; s/^([^0-9])/0+\1/')
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
chmod 755 "$root"

doc=$root/usr/share/doc/python3-phonond
mkdir -p bin "$root/source" "$root/usr/lib/python3/dist-packages" "$doc" "$root/DEBIAN"
cp -r client/python/phonond client/python/pyproject.toml client/python/README.md client/python/LICENSE "$root/source"
find "$root/source" -name __pycache__ -prune -exec rm -rf {} +
echo "__version__ = \"$version\"" >"$root/source/phonond/version.py"
made=$(cd "$root/source" && /usr/bin/python3 -c '
import contextlib, sys
from setuptools import build_meta
with contextlib.redirect_stdout(sys.stderr):
    made = build_meta.build_sdist(".."), build_meta.build_wheel("..")
print(*made)' 2>"$root/log") || { cat "$root/log" >&2; exit 1; }
for file in $made; do
	mv "$root/$file" bin/
	echo "bin/$file"
done

/usr/bin/python3 -m zipfile -e "bin/${made#* }" "$root/usr/lib/python3/dist-packages"
cp -r docs "$doc" # all of it, because the pages on Python and the changelog link to the others
rm -r "$doc/docs/test"
# Python writes bytecode next to the modules, which dpkg does not track.
printf '#!/bin/sh\nset -e\npy3compile -p python3-phonond\n' >"$root/DEBIAN/postinst"
printf '#!/bin/sh\nset -e\npy3clean -p python3-phonond\n' >"$root/DEBIAN/prerm"
chmod 755 "$root/DEBIAN/postinst" "$root/DEBIAN/prerm"
rm -rf "$root/source" "$root/log"
scripts/package/deb.sh "$root" scripts/package/python-control "$debian" all "bin/python3-phonond_${debian}_all.deb"
