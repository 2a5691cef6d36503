#!/bin/bash
# Checks the Helm chart and the manifest against Kubernetes' control plane, under the Pod Security Standard "restricted".
# It runs in a network namespace of its own. The tests are the functions test_* in e2e/kubernetes/chart.
#
# With -update, it first generates the manifest and the chart's copy of the alerts. Further arguments select tests.
set -euo pipefail

if [ -z "${CHART_INSIDE-}" ]; then
	CHART_INSIDE=1 exec unshare --map-root-user --net "$0" "$@"
fi
checkout=$PWD chart=$PWD/scripts/package/chart plain=$PWD/scripts/package/kubernetes tests=$PWD/scripts/lab/e2e/kubernetes/chart
dir=$(mktemp -d)
trap 'kill -9 $(jobs -p) 2>/dev/null; wait 2>/dev/null; rm -rf "$dir"' EXIT
PATH=$PWD/bin:$plain:$PATH
unset PHONOND_VECTORS
export KUBECONFIG=$dir/kubeconfig HOME=$dir
for file in "$tests"/*.sh; do
	. "$file"
done

# kubectl waits for no claim, and could not change the image of the Job that binds one.
manifest() {
	echo '# Generated from the Helm chart with its default values: make chart CHART=-update'
	helm template phonond "$chart" | sed '1d; /^# Source: .*backup-bind/,/^---/d; /^# Source: /d; /^$/d'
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

# What the charts before 0.7.0 have installed outlives upgrades: that of 0.5.0 neither checks maxMemory nor restricts
# the mounted keys, and that of 0.6.0 creates a shared budget, and accepts a change of the nodes' identity.
v050=$dir/0.5.0 v060=$dir/0.6.0 v070=$dir/0.7.0
git archive --prefix 0.5.0/ 45607898:scripts/package | tar -x -C "$dir"
git archive --prefix 0.6.0/ 970ec9a3:scripts/package | tar -x -C "$dir"
git archive --prefix 0.7.0/ 8ca605e1:scripts/package | tar -x -C "$dir"
cd "$dir"
start_kubernetes

[ $# != 0 ] || set -- $(compgen -A function test_)
count=0
for test in "$@"; do
	echo "--- $test"
	enter "test-$((++count))"
	"$test"
	stop_workers
done
echo "--- the chart and the manifest are valid"
