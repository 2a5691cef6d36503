#!/bin/sh
# Installs client/python in clean environments, and runs the first example of docs/use/python.md in each. It uses that
# page's pip commands, on the last commit and the wheel, and as root the Debian package. Run it from the repository's
# root after scripts/package/python.sh: scripts/package/try-python.sh [ROOT], where ROOT is a directory with a clean
# Debian, which is copied.
set -eu

versions=$(GOOS='' GOARCH='' go run ./scripts/version -packages)
package=$PWD/bin/python3-phonond_${versions#* }_all.deb
wheel=$(ls -t "$PWD"/bin/phonond-*.whl | head -n 1)
work=$(mktemp -d)
port=$(/usr/bin/python3 -c 'import random; print(random.randrange(20000, 30000))')
bin/phonond dev --topology us-east-1=1 --port "$port" >"$work/node" 2>&1 &
node=$!
trap 'kill $node; rm -rf "$work"' EXIT
chmod 755 "$work"
until grep -q '^ready' "$work/node"; do
	kill -0 $node || { cat "$work/node"; exit 1; }
	sleep 0.2
done
awk '/^```$/ && code { exit } code; /^```python$/ { code = 1 }' docs/use/python.md | sed "s/:6379/:$port/" >"$work/example.py"

git clone -q --bare . "$work/source.git"
git clone -q "$work/source.git" "$work/checkout"
mkdir "$work/checkout/bin"
cp "$wheel" "$work/checkout/bin"

# Redis-py comes from Debian, so that nothing has to be downloaded.
pip() { "$work/venv/bin/pip" "$@" -q --no-index --no-deps --no-build-isolation; }
commands=$(grep '^pip install ' docs/use/python.md)
echo "$commands" | sed "s,https://[^#]*,file://$work/source.git," | while read -r command; do
	echo "== $command"
	/usr/bin/python3 -m venv --clear --system-site-packages "$work/venv"
	(cd "$work/checkout" && eval "$command")
	(cd "$work" && venv/bin/python example.py)
done

if [ "$(id -u)" != 0 ]; then
	echo "== Debian package: skipped, needs root"
	exit
fi
echo "== Debian package"
if [ "${1-}" ]; then
	cp -a "$1" "$work/debian"
else
	debootstrap --variant=minbase --include=python3-redis bookworm "$work/debian" >"$work/log" 2>&1 || { tail "$work/log"; exit 1; }
fi
cp "$package" "$work/example.py" "$work/debian/tmp"
echo "127.0.0.1 localhost" >"$work/debian/etc/hosts"
chroot "$work/debian" sh -c 'dpkg -i /tmp/*.deb >/dev/null && python3 /tmp/example.py && dpkg -P python3-phonond >/dev/null'
if [ -e "$work/debian/usr/lib/python3/dist-packages/phonond" ]; then
	echo "files were left behind"
	exit 1
fi
