#!/bin/sh
# Writes bin/ca-certificates.crt, the public CAs that the image trusts, from Debian's package ca-certificates. The bundle in
# /etc/ssl is not used, because it includes the build machine's private CAs.
set -eu

mkdir -p bin
awk 1 /usr/share/ca-certificates/mozilla/*.crt >bin/ca-certificates.crt
chmod 644 bin/ca-certificates.crt
