#!/bin/sh
# Unpacks the gems redis-client and redis-cluster-client into the directory "gems" next to this script,
# unless Ruby already finds them. Debian 12 lacks them, so they come from Debian 13, through the system's
# mirror. They are pure Ruby, and the system's packages and package lists stay unchanged.
set -eu

gems=$(cd "$(dirname "$0")" && pwd)/gems
if GEM_PATH=$gems: ruby -e 'require "redis-cluster-client"' 2>/dev/null; then
	exit 0
fi
# shellcheck disable=SC2016 # a field of apt
mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' 2>/dev/null | grep -m 1 '/debian/$') || {
	echo "fetch-gems: no Debian mirror found: run gem install redis-cluster-client" >&2
	exit 1
}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p lists/partial empty
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg target=Packages] $mirror trixie main" >sources.list
set -- -qq -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts="$work/empty" \
	-o Dir::State::Lists="$work/lists" -o Dir::Cache="$work"
apt-get "$@" update
apt-get "$@" download ruby-redis-client ruby-redis-cluster-client
for package in *.deb; do
	dpkg-deb --extract "$package" root
done
rm -rf "$gems"
mv root/usr/share/rubygems-integration/all "$gems"
