# The Kubernetes of the tests: the real control plane, with stand-ins for what runs on a worker.

start_kubernetes() {
	ip link set lo up
	openssl genrsa -out accounts.key 2048 2>/dev/null
	echo 'token,admin,1,system:masters' >tokens.csv
	etcd --data-dir etcd --unsafe-no-fsync >etcd.log 2>&1 &
	kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certs --token-auth-file tokens.csv --authorization-mode RBAC \
		--service-account-key-file accounts.key --service-account-signing-key-file accounts.key --service-account-issuer test \
		--bind-address 127.0.0.1 --advertise-address 127.0.0.1 --endpoint-reconciler-type none --service-cluster-ip-range 10.0.0.0/24 \
		--disable-admission-plugins TaintNodesByCondition >apiserver.log 2>&1 &
	kubectl config set-cluster test --server https://127.0.0.1:6443 --insecure-skip-tls-verify
	kubectl config set-credentials admin --token token
	kubectl config set-context test --cluster test --user admin
	kubectl config use-context test
	(eventually kubectl get --raw /readyz) || fail "$(tail apiserver.log etcd.log)"

	local flags=(--kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0) worker
	kube-controller-manager "${flags[@]}" --kube-api-qps 200 >controllers.log 2>&1 \
		--controllers statefulset,job,disruption,serviceaccount,garbagecollector,persistentvolume-binder,pvc-protection &
	kube-scheduler "${flags[@]}" >scheduler.log 2>&1 &
	kubectl create -f - <<-END
		apiVersion: storage.k8s.io/v1
		kind: StorageClass
		metadata: {name: standard, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
		provisioner: example.com/workers
		volumeBindingMode: WaitForFirstConsumer
		allowVolumeExpansion: true
	END
	for worker in worker-{1..9}; do
		cat <<-END
			---
			apiVersion: v1
			kind: Node
			metadata: {name: $worker, labels: {kubernetes.io/hostname: $worker}}
			status: {capacity: {cpu: 1000, memory: 1000Gi, pods: 1000}}
		END
	done | kubectl create -f -
	(eventually kubectl get serviceaccount default) || fail "$(tail controllers.log)"
} >/dev/null

# start_workers gives the test's claims volumes, and lets its pods start. Without it, they stay pending.
start_workers() {
	stop_workers
	python3 "$tests/workers.py" "$dir/certs/apiserver.crt" "$namespace" &
	workers=$!
}

stop_workers() {
	if [ -n "${workers-}" ]; then
		kill -9 "$workers" # on SIGTERM, a child that has only just been forked would run the EXIT trap
		wait "$workers" || true
	fi 2>/dev/null
	workers=
}
