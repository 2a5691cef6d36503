#!/bin/bash
# Checks the Helm chart and the manifest against a real kube-apiserver, under the Pod Security Standard "restricted".
# With -update, it first generates the manifest from the chart. It runs in a network namespace of its own.
set -euo pipefail

if [ -z "${CHART_INSIDE-}" ]; then
	CHART_INSIDE=1 exec unshare --map-root-user --net "$0" "$@"
fi
checkout=$PWD chart=$PWD/scripts/package/chart plain=$PWD/scripts/package/kubernetes release=45607898
dir=$(mktemp -d)
trap 'kill -9 $(jobs -p) 2>/dev/null; wait 2>/dev/null; rm -rf "$dir"' EXIT
PATH=$PWD/bin:$plain:$PATH
unset PHONOND_VECTORS
export KUBECONFIG=$dir/kubeconfig HOME=$dir

manifest() {
	echo '# Generated from the Helm chart with its default values: make chart CHART=-update'
	helm template phonond "$chart" | grep -v '^# Source: ' | sed 1d
}
[ "${1-}" != -update ] || manifest >"$plain/phonond.yaml"
manifest | diff -u "$plain/phonond.yaml" - || { echo 'the manifest differs from the chart: run make chart CHART=-update' >&2; exit 1; }
helm lint --quiet --strict "$chart"
for wrong in replicas=5 region=nowhere tls.clients=yes 'backup.upload=cp "$1" /mnt'; do
	if helm template phonond "$chart" --set-string "$wrong" >/dev/null 2>&1; then
		echo "the chart accepts $wrong" >&2
		exit 1
	fi
done

git archive "$release" scripts/package/kubernetes | tar -x -C "$dir"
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

# enter NAME creates a namespace, and makes it the current one.
enter() {
	kubectl create namespace "$1"
	kubectl label namespace "$1" pod-security.kubernetes.io/{enforce,warn}=restricted
	kubectl config set-context --current --namespace "$1"
} >/dev/null

# check_node NAME has phonond validate the flags of a StatefulSet's first pod, with the files of its Secret.
check_node() {
	rm -rf secrets && mkdir -m 700 secrets
	kubectl get secret phonond -o go-template='{{range $name, $data := .data}}{{$name}} {{$data}}{{"\n"}}{{end}}' |
		while read -r name data; do (umask 077 && base64 -d <<<"$data" >"secrets/$name"); done
	kubectl get statefulset "$1" -o jsonpath='{range .spec.template.spec.containers[0].args[1:]}{@}{"\n"}{end}' |
		sed "s/\$(POD)/$1-0/g; s/\$(NAMESPACE)/test/g; s,=/secrets/,=$dir/secrets/,; s,=/data/,=$dir/data/," |
		xargs -d '\n' phonond config check
}

echo "--- the manifest of $release, then this one"
enter plain
NS=plain eval "$(sed -n 's/^# *\(HOSTS=.*\|phonond cert .*\)/\1/p' "$plain/kustomization.yaml")" >/dev/null
for files in scripts/package/kubernetes "$plain"; do
	cp "$files"/*.yaml .
	kubectl apply --warnings-as-errors -k .
done
check_node phonond

echo "--- the command of the manual"
enter manual
(cd "$checkout" && eval "$(grep '^helm install ' docs/deploy.md)") >/dev/null
kubectl get statefulset phonond -o jsonpath='{..image}{"\n"}' | grep '^registry.example.com/'

# install NAMESPACE NAME VALUE... installs a release, follows its notes, and checks the result.
install() {
	local namespace=$1 name=$2
	shift 2
	echo "--- $name $*"
	kubectl get namespace "$namespace" >/dev/null 2>&1 || { enter "$namespace" && rm -rf phonond-certs; }
	helm upgrade --install "$name" "$chart" "$@" >notes.txt 2>warnings.txt || { cat warnings.txt >&2; exit 1; }
	if grep -i 'warning' warnings.txt | grep -v 'readable'; then
		exit 1
	fi
	eval "$(grep '^  \(HOSTS=\|phonond cert \|secret.sh \)' notes.txt)" >/dev/null
	kubectl create job "$name-$SECONDS-$RANDOM" --from "cronjob/$name-backup" --warnings-as-errors >/dev/null
	check_node "$name"
}
install defaults phonond
install defaults phonond --set 'regions[0].name=main,regions[0].size=5'
install plaintext phonond --set tls.clients=none,storage.class=fast,storage.size=50Gi
cat >regions.yaml <<'END'
regions:
  - {name: east, size: 2, nodeSelector: {topology.kubernetes.io/region: us-east-1}, domain: locks.svc.east.example}
  - {name: west, size: 2, domain: locks.svc.west.example}
  - {name: north, size: 1, domain: locks.svc.north.example}
flags: [--survival-goal=region, --witness-regions=north]
tls: {clients: mutual}
backup: {upload: 'rclone copy "$1" offsite:backups', image: phonond-rclone, envSecret: bucket}
END
install regions phonond -f regions.yaml
install regions phonond-west -f regions.yaml --set region=west
install regions phonond-north -f regions.yaml --set region=north
echo "--- the chart and the manifest are valid"
