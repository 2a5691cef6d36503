#!/bin/sh
# update.sh [NAME] replaces the outdated pods of the StatefulSet NAME (default phonond), one at a time, and never while another
# node is down. It uses the current context and namespace of kubectl. It may be interrupted, and run again.
#
# It fails if it can replace no further pod for UPDATE_TIMEOUT seconds (default 900), and at once if waiting cannot help.
set -eu

fail() {
	echo "update.sh: $1" >&2
	exit 1
}

name=${1:-phonond}
timeout=${UPDATE_TIMEOUT:-900}
[ "$timeout" -gt 0 ] 2>/dev/null || fail "UPDATE_TIMEOUT must be a positive number of seconds"

# say prints a message, unless it repeats the previous one.
said=
say() {
	[ "$1" = "$said" ] || echo "$1"
	said=$1
}

# try ARGUMENT... runs kubectl, and keeps its output in $why. A missing permission, program or subcommand ends the script.
# Exit code 126 does not, because Docker also returns it for a container that is stopping.
try() {
	why=$(kubectl "$@" 2>&1) && return
	case $?:$why in
	2:* | 127:* | *"(Forbidden)"* | *"executable file"*"not found"* | *"/phononctl: no such file"* | *"more than one PodDisruptionBudget"*)
		fail "kubectl $*: $why"
		;;
	esac
	return 1
}

# may_restart POD succeeds if all other nodes answer and allow the restart. Kubernetes notices a node that is down only after up to a minute.
may_restart() {
	for other in $(echo "$pods" | awk -v pod="$1" '$1 != pod { print $1 }'); do
		if ! try exec "$other" -- /phononctl node may-restart "$1"; then
			why="$other: $why"
			return 1
		fi
	done
}

# evict POD deletes a pod within the disruption budget, which also counts the pods that a drain takes down. Where that
# allows no eviction at all, it deletes the pod directly.
evict() {
	if [ "$restart" = delete ]; then
		try delete pod "$1" --wait=false
		return
	fi
	try create --raw "/api/v1/namespaces/$namespace/pods/$1/eviction" -f - <<-END
		{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "$1"}}
	END
}

progress=$(date +%s)
while :; do
	news="waiting for Kubernetes to notice the change"
	status=$(kubectl get statefulset "$name" -o 'jsonpath={.metadata.namespace}:{.metadata.generation}:{.status.observedGeneration}:{.status.updateRevision}:{.spec.replicas}:{.status.updatedReplicas}:{.status.readyReplicas}:{.metadata.annotations.phonond-restart}')
	IFS=: read -r namespace generation observed revision replicas updated ready restart <<-END
		$status
	END
	if [ "$observed" = "$generation" ]; then # otherwise the revision predates the last apply
		if [ "$updated" = "$replicas" ] && [ "$ready" = "$replicas" ]; then
			echo "all $replicas pods are up to date and ready"
			exit
		fi
		pods=$(kubectl get pods -l "app=$name" --no-headers -o 'custom-columns=:.metadata.name,:.metadata.labels.controller-revision-hash,:.metadata.deletionTimestamp')
		news="waiting for all pods to be ready"
		for pod in $(echo "$pods" | awk -v revision="$revision" '$2 != revision && $3 == "<none>" { print $1 }' | sort -r); do
			if may_restart "$pod" && evict "$pod"; then
				news="replacing $pod"
				progress=$(date +%s)
				break
			fi
			news="cannot replace $pod yet: $why"
		done
	fi
	say "$news"
	[ $(($(date +%s) - progress)) -lt "$timeout" ] || fail "no progress for $timeout s: $news; see kubectl describe pods -l app=$name"
	sleep 2
done
