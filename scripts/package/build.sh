#!/bin/sh
# Builds bin/phonond_VERSION_ARCH.deb, and bin/phonond-VERSION-linux-ARCH.tar.gz with the same binaries for other systems. Both are
# static. Run it from the repository's root: [VERSION=1.2.3] scripts/package/build.sh
set -eu

versions=$(GOOS='' GOARCH='' go run ./scripts/version -packages)
version=${versions% *}
debian=${versions#* }
arch=$(go env GOARCH)
here=scripts/package
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
chmod 755 "$root"

GOOS=linux CGO_ENABLED=0 go build -trimpath -ldflags "-s -w -X main.version=$version" -o "$root/usr/bin/" ./cmd/phonond ./cmd/phononctl

share=$root/usr/share
doc=$share/doc/phonond
mkdir -p "$doc" "$root/lib/systemd/system" "$root/etc/phonond" "$root/DEBIAN"
cp -r README.md CHANGELOG.md docs "$doc"
rm -r "$doc/docs/test"
# The manual links to these files.
cp LICENSE "$doc"
mkdir "$doc/scripts"
cp -r scripts/package scripts/*.service scripts/*.timer "$doc/scripts"
for unit in phonond.service phonond-backup.service phonond-backup.timer; do
	sed 's|/usr/local/bin|/usr/bin|' scripts/$unit >"$root/lib/systemd/system/$unit"
done
complete() {
	mkdir -p "$(dirname "$share/$2")"
	GOOS='' GOARCH='' go run ./cmd/phononctl completion "$1" >"$share/$2"
}
complete bash bash-completion/completions/phononctl
complete zsh zsh/vendor-completions/_phononctl
complete fish fish/vendor_completions.d/phononctl.fish

# The man pages come from the help of binaries built for the host.
tools=$(mktemp -d)
trap 'rm -rf "$root" "$tools"' EXIT
GOOS='' GOARCH='' go build -o "$tools/" ./cmd/phonond ./cmd/phononctl
man() {
	mkdir -p "$share/man/man1"
	help2man --no-info --version-string="$1 $version" --name="$2" --help-option="$tools/$1" $here/manual.sh | gzip -9n >"$share/man/man1/$1.1.gz"
}
man phonond "a node of a cluster for locks, reference counts and sessions"
man phononctl "inspect and administer a phonond cluster"

archive=phonond-$version-linux-$arch
mkdir -p bin "$tools/data" # becomes the image's data volume
tar --owner=0 --group=0 --transform "s|^usr/share/doc/phonond|$archive|;s|^usr/share/man/man1|$archive/man|;s|^usr/bin|$archive/bin|;s|^lib/systemd/system|$archive/systemd|;s|^data|$archive/data|" \
	-czf "bin/$archive.tar.gz" -C "$root" usr/bin usr/share/doc/phonond usr/share/man/man1 lib/systemd/system -C "$tools" data

install -m 755 $here/postinst $here/prerm $here/postrm "$root/DEBIAN/"
install -D -m 644 $here/lintian-overrides "$share/lintian/overrides/phonond"
$here/deb.sh "$root" $here/control "$debian" "$(dpkg-architecture -A"$arch" -qDEB_HOST_ARCH 2>/dev/null || echo "$arch")" "bin/phonond_${debian}_$arch.deb"
echo "bin/$archive.tar.gz"
