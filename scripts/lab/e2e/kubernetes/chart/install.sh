# Tests of installations, and of the values that reach the pods and the Service.

test_the_manifest_replaces_that_of_0_7_0() {
	NS=$namespace eval "$(sed -n 's/^# *\(HOSTS=.*\|phonond cert .*\)/\1/p' "$plain/kustomization.yaml")" >/dev/null
	for files in "$v070/kubernetes" "$plain"; do
		cp "$files"/*.yaml .
		kubectl apply --warnings-as-errors -k . >/dev/null
	done
	check_node phonond
}

test_clients_can_do_without_tls() {
	three_regions
	install phonond -f regions.yaml --set tls.clients=none,storage.class=fast,storage.size=50Gi
	expect statefulset/phonond '{..readinessProbe..scheme} {..storageClassName} {..requests.storage}' 'HTTP fast 50Gi'
}

test_wrong_values_are_refused() {
	local message value
	while IFS='|' read -r message value; do
		refuses "$message" template "$chart" --set "$value"
	done <<-'END'
		replicas|replicas=5
		must list the region nowhere|region=nowhere
		clients|tls.clients=yes
		needs backup.image|backup.upload=cp "$1" /mnt
		type|service.type=External
		commonLabels must not set the label app|commonLabels.app=mine
		podLabels must not set the label app|podLabels.app=mine
		topologyKey|topologySpreadConstraints[0].maxSkew=1
		needs basicAuthSecret|metrics.podMonitor.enabled=true
		two regions would have the StatefulSet phonond|regions[0].name=a,regions[0].size=1,regions[1].name=b,regions[1].size=1,regions[1].fullnameOverride=phonond
	END
}

test_nodes_and_backups_get_pull_secrets_placement_and_a_service_account() {
	cat >values.yaml <<-'END'
		imagePullSecrets: [{name: registry}, other]
		nodeSelector: {disk: ssd, pool: any}
		regions: [{name: main, size: 3, nodeSelector: {pool: locks}}]
		tolerations: [{key: dedicated, operator: Exists}]
		affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: spot, operator: DoesNotExist}]}]}}}
		serviceAccount: {create: true, annotations: {example.com/role: backups}}
	END
	install phonond -f values.yaml
	for object in statefulset/phonond cronjob/phonond-backup; do
		expect $object '{..imagePullSecrets[*].name} {..nodeSelector} {..tolerations[*].key} {..nodeAffinity..key} {..serviceAccountName}' \
			'registry other {"disk":"ssd","pool":"locks"} dedicated spot phonond'
	done
	expect serviceaccount/phonond '{.metadata.annotations.example\.com/role} {.automountServiceAccountToken}' 'backups false'

	apply "$chart" phonond --set serviceAccount.name=existing
	expect statefulset/phonond '{..serviceAccountName}' existing
	expect serviceaccounts '{.items[*].metadata.name}' default
}

test_affinity_and_zone_spread_add_to_the_rule_of_one_node_per_worker() {
	cat >values.yaml <<-'END'
		affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: rack, labelSelector: {matchLabels: {app: noisy}}}]}}
		topologySpreadConstraints:
		- {topologyKey: topology.kubernetes.io/zone}
		- {topologyKey: rack, maxSkew: 2, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {tier: data}}}
	END
	local required='{..requiredDuringSchedulingIgnoredDuringExecution[*].topologyKey}'
	apply "$chart" phonond -f values.yaml
	expect statefulset/phonond "$required" 'kubernetes.io/hostname rack'
	expect statefulset/phonond '{range ..topologySpreadConstraints[*]}{.topologyKey} {.maxSkew} {.whenUnsatisfiable} {..matchLabels};{end}' \
		'topology.kubernetes.io/zone 1 DoNotSchedule {"app":"phonond"};rack 2 ScheduleAnyway {"tier":"data"};'

	apply "$chart" phonond -f values.yaml --set podAntiAffinityPreset=soft
	expect statefulset/phonond "$required {..podAffinityTerm.topologyKey}" 'rack kubernetes.io/hostname'
}

# They are added by an upgrade, which fails if they reach an immutable field.
test_labels_and_annotations_reach_every_object_and_pod() {
	local kinds=statefulsets,services,poddisruptionbudgets,cronjobs,configmaps,persistentvolumeclaims,serviceaccounts,networkpolicies
	apply "$chart" phonond
	apply "$chart" phonond --set commonLabels.team=a,commonAnnotations.owner=b,podLabels.tier=c,podAnnotations.mesh=d \
		--set serviceAccount.create=true,networkPolicy.enabled=true
	expect $kinds '{range .items[?(@.metadata.annotations.meta\.helm\.sh/release-name)]}{.metadata.labels.team}{.metadata.annotations.owner}{.metadata.labels.tier} {end}' \
		'ab ab ab ab ab ab ab ab ab '
	expect statefulset/phonond '{..template.metadata.labels} {..template.metadata.annotations}' \
		'{"app":"phonond","team":"a","tier":"c"} {"mesh":"d","owner":"b"}'
	expect cronjob/phonond-backup '{..template.metadata.labels} {..template.metadata.annotations}' \
		'{"app":"phonond-backup","team":"a","tier":"c"} {"mesh":"d","owner":"b"}'
	expect persistentvolumeclaim/phonond-backup '{.metadata.annotations.helm\.sh/resource-policy}' keep
}

test_only_the_clients_service_changes_its_type() {
	apply "$chart" phonond
	apply "$chart" phonond --set 'service.type=LoadBalancer,service.annotations.scheme=internal,service.loadBalancerSourceRanges={10.0.0.0/8}'
	expect services '{range .items[*]}{.spec.type},{.metadata.annotations.scheme},{.spec.loadBalancerSourceRanges[*]};{end}' \
		'LoadBalancer,internal,10.0.0.0/8;ClusterIP,,;'
}

test_a_mirror_gets_its_password_and_ca_from_a_further_secret() {
	echo secret >password
	openssl req -x509 -newkey ed25519 -nodes -subj /CN=redis -keyout ca.key -out ca.crt 2>/dev/null
	eval "$(sed -n 's/^# *\(kubectl .*\)/\1/p' "$chart/examples/mirror.yaml")" >/dev/null
	install phonond -f "$chart/examples/mirror.yaml" --set 'extraEnvFrom[0].secretRef.name=settings'
	expect statefulset/phonond '{..envFrom[*].secretRef.name}' settings

	# The check means something only if the node reads both files.
	for file in password ca.crt; do
		mv "pod/mirror/$file" hidden
		if "${node[@]}" >/dev/null 2>&1; then
			fail "the node does not read the mirror's $file"
		fi
		mv hidden "pod/mirror/$file"
	done
}

test_the_claim_for_backups_is_bound_before_the_first_backup() {
	start_workers
	apply "$chart" phonond --wait --timeout 60s
	expect pvc/phonond-backup '{.status.phase}' Bound
	local command
	read -ra command <<<"$(field jobs '{..command[*]}')"
	"${command[@]#/}" >/dev/null
}

test_argo_cd_keeps_the_backups_and_does_not_wait_for_ever() {
	helm template "$chart" --set 'commonAnnotations.argocd\.argoproj\.io/sync-options=Prune=true' |
		kubectl apply --warnings-as-errors -f - >/dev/null
	expect pvc/phonond-backup '{.metadata.annotations.argocd\.argoproj\.io/sync-options}' Prune=false,Delete=false
	expect jobs '{.items[*].metadata.annotations.argocd\.argoproj\.io/hook} {..activeDeadlineSeconds}' 'Sync 600'
}

test_an_upgrade_tries_again_to_bind_the_claim_for_backups() {
	apply "$chart" phonond
	local first
	first=$(field jobs '{.items[*].metadata.name}')
	apply "$chart" phonond
	[ "$(field jobs '{.items[*].metadata.name}')" != "$first" ] || fail 'the upgrade keeps a Job that may have failed'
}

test_helm_template_changes_the_image_although_a_job_is_immutable() {
	for image in first second; do
		helm template "$chart" --set image=$image | kubectl apply --warnings-as-errors -f - >/dev/null
	done
}
