#!/bin/sh
# Tests the output of "make packages": installs the Debian package on a clean system, runs a node, and purges the package;
# upgrades from release 0.7.0 through the packages of later commits; and runs the archive.
# It needs root and Debian. Each system has its own network namespace.
# Run it from the repository's root: [VERSION=1.2.3] scripts/package/try.sh [ROOT], where
# ROOT is a directory with a clean Debian, which is copied.
set -eu

versions=$(GOOS='' GOARCH='' go run ./scripts/version -packages)
version=${versions% *}
arch=$(go env GOARCH)
archive=$PWD/bin/phonond-$version-linux-$arch.tar.gz
package=$PWD/bin/phonond_${versions#* }_$arch.deb
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"
node="server --node=a --region=here --regions=here=127.0.0.1:7379 --data-dir=/var/lib/phonond --http-listen=off --disk-reserve=0"

# inside ROOT USER COMMAND runs a shell command in new network and PID namespaces. There, "serve COMMAND" runs a node until
# the node has answered phononctl. All processes die with the command.
inside() {
	cat >"$work/run" <<'END'
set -eu
serve() {
	"$@" >/tmp/node.txt 2>&1 &
	tries=0
	until phononctl status >/tmp/status.txt 2>&1; do
		tries=$((tries + 1))
		if [ $tries = 100 ]; then
			cat /tmp/node.txt /tmp/status.txt
			exit 1
		fi
		sleep 0.2
	done
	phononctl lock job -- echo "a command has run with a lock"
	kill $!
	wait $! || [ $? = 143 ]
}
END
	echo "$3" >>"$work/run"
	rm -f "$1"/tmp/*.txt
	cp "$work/run" "$1/tmp/run"
	unshare --net --pid --fork --kill-child --mount --mount-proc="$1/proc" \
		sh -c 'ip link set lo up && exec chroot --userspec="$2" "$1" /bin/sh /tmp/run' sh "$1" "$2"
}
files() { (cd "$1" && find . -path ./proc -prune -o -path ./tmp -prune -o -print | sort); }

echo "== Debian package"
if [ "${1-}" ]; then
	cp -a "$1" "$work/debian"
else
	debootstrap --variant=minbase bookworm "$work/debian" >"$work/log" 2>&1 || { tail "$work/log"; exit 1; }
fi
files "$work/debian" >"$work/before"
cp "$package" "$work/debian/tmp/phonond.deb"
inside "$work/debian" 0:0 "dpkg -i /tmp/phonond.deb; install -d -o phonond -g phonond -m 700 /var/lib/phonond"
user=$(awk -F: '$1 == "phonond" { print $3 ":" $4 }' "$work/debian/etc/passwd")
inside "$work/debian" "$user" "serve phonond $node"
inside "$work/debian" 0:0 "dpkg -P phonond"
files "$work/debian" >"$work/after"
# The node's data may remain, and so may the files that adduser leaves.
if diff "$work/before" "$work/after" | grep '^[<>]' | grep -v -e ' ./var/lib/phonond' -e ' ./etc/g\?shadow-$' -e ' ./run/adduser$'; then
	echo "these files were left behind, or are missing"
	exit 1
fi

echo "== upgrades"
# packages builds 1.deb to 4.deb from release 0.7.0, a later commit, the next release, and a commit after that.
packages() (
	unset VERSION
	export GOFLAGS="${GOFLAGS-} -trimpath" # lets the commits share the build cache
	pack() {
		scripts/package/build.sh >/dev/null
		mv bin/phonond_*.deb "$work/debian/tmp/$deb.deb"
		deb=$((deb + 1))
	}
	deb=1
	git clone -q . "$work/source"
	cd "$work/source"
	git config user.name try.sh
	git config user.email try.sh@localhost
	git checkout -q 8ca605e1
	pack
	git checkout -q -
	git commit -q --allow-empty -m "a change"
	pack
	next=$(GOOS='' GOARCH='' go run ./scripts/version | sed 's/-dev.*//')
	sed -i "s/^const Last = .*/const Last = \"$next\"/" cmd/release/release.go
	git commit -q -a -m "release $next"
	pack
	git commit -q --allow-empty -m "a change"
	pack
)
if git cat-file -e 8ca605e1 2>/dev/null; then
	packages
	# With -y, apt-get refuses to go back to an older version.
	inside "$work/debian" 0:0 'for deb in 1 2 3 4; do
		apt-get install -y --no-install-recommends /tmp/$deb.deb >/tmp/apt.txt 2>&1 || { cat /tmp/apt.txt; exit 1; }
		[ $deb = 1 ] || grep "^1 upgraded" /tmp/apt.txt
		dpkg-query --show phonond
	done'
else
	echo "skipped: this checkout does not have commit 8ca605e1 (release 0.7.0)"
fi

echo "== archive"
mkdir -p "$work/archive"
tar -C "$work/debian/opt" -xzf "$archive"
inside "$work/debian" 65534:65534 "PATH=\$(echo /opt/phonond-*/bin):\$PATH; serve phonond dev --port 6379"
