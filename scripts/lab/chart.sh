#!/bin/bash
# Checks the Helm chart and the manifest against a real kube-apiserver, under the Pod Security Standard "restricted".
# It runs in a network namespace of its own. The tests are the functions test_* in e2e/kubernetes/chart.
#
# With -update, it first generates the manifest and the chart's copy of the alerts. Further arguments select tests.
set -euo pipefail

if [ -z "${CHART_INSIDE-}" ]; then
	CHART_INSIDE=1 exec unshare --map-root-user --net "$0" "$@"
fi
# The tests upgrade from 0.5.0, whose chart neither checks maxMemory nor restricts the mounted keys.
checkout=$PWD chart=$PWD/scripts/package/chart plain=$PWD/scripts/package/kubernetes release=45607898
dir=$(mktemp -d)
trap 'kill -9 $(jobs -p) 2>/dev/null; wait 2>/dev/null; rm -rf "$dir"' EXIT
PATH=$PWD/bin:$plain:$PATH
unset PHONOND_VECTORS
export KUBECONFIG=$dir/kubeconfig HOME=$dir
for file in scripts/lab/e2e/kubernetes/chart/*.sh; do
	. "$file"
done

manifest() {
	echo '# Generated from the Helm chart with its default values: make chart CHART=-update'
	helm template phonond "$chart" | grep -v '^# Source: ' | sed 1d
}
# A chart can read only its own files, and a symbolic link would break in a copy of its directory.
alerts() {
	echo '# Generated from docs/monitoring/alerts.yaml: make chart CHART=-update'
	cat docs/monitoring/alerts.yaml
}
if [ "${1-}" = -update ]; then
	shift
	manifest >"$plain/phonond.yaml"
	alerts >"$chart/files/alerts.yaml"
fi
manifest | diff -u "$plain/phonond.yaml" - || fail 'the manifest differs from the chart: run make chart CHART=-update'
alerts | diff -u "$chart/files/alerts.yaml" - || fail "the chart's alerts are outdated: run make chart CHART=-update"
helm lint --quiet --strict "$chart"

git archive "$release" scripts/package | tar -x -C "$dir"
released=$dir/scripts/package
cd "$dir"
ip link set lo up
openssl genrsa -out accounts.key 2048 2>/dev/null
echo 'token,admin,1,system:masters' >tokens.csv
etcd --data-dir etcd >etcd.log 2>&1 &
kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certs --token-auth-file tokens.csv --authorization-mode RBAC \
	--service-account-key-file accounts.key --service-account-signing-key-file accounts.key --service-account-issuer test \
	--bind-address 127.0.0.1 --advertise-address 192.0.2.1 --endpoint-reconciler-type none --service-cluster-ip-range 10.0.0.0/24 \
	>apiserver.log 2>&1 &
{
	kubectl config set-cluster test --server https://127.0.0.1:6443 --insecure-skip-tls-verify
	kubectl config set-credentials admin --token token
	kubectl config set-context test --cluster test --user admin
	kubectl config use-context test
} >/dev/null
until kubectl get --raw /readyz >/dev/null 2>&1; do
	[ $SECONDS -lt 180 ] || { tail apiserver.log etcd.log >&2; exit 1; }
	sleep 1
done

[ $# != 0 ] || set -- $(compgen -A function test_)
tests=0
for test in "$@"; do
	echo "--- $test"
	enter "test-$((++tests))"
	"$test"
done
echo "--- the chart and the manifest are valid"
