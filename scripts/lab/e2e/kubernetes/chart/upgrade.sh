# Tests of upgrades from the chart of 0.5.0.

# snapshot prints the identity and the content of the chart's lasting objects, and of the Secret.
snapshot() {
	kubectl get statefulsets,services,poddisruptionbudgets,cronjobs,configmaps,persistentvolumeclaims,serviceaccounts,networkpolicies \
		-l app.kubernetes.io/managed-by=Helm \
		-o "jsonpath={range .items[*]}{.kind} {.metadata.name} {.metadata.uid} {.metadata.labels} {.spec} {.data}{'\n'}{end}"
	field secret/phonond "{.metadata.uid} {.data}{'\n'}"
}

# With --reuse-values, the chart does not get the defaults of its new values.
test_an_upgrade_from_0_5_0_changes_no_object() {
	apply "$v050/chart" phonond
	follow_notes
	snapshot >before
	for values in --reuse-values --reset-values; do
		apply "$chart" phonond $values --set maxMemory=400mb # its default then
		snapshot | diff before - || fail "the upgrade with $values has changed an object"
	done
	check_node phonond
}

test_an_upgrade_of_regions_from_0_5_0_changes_only_the_mounted_keys_and_the_budgets() {
	cat >regions.yaml <<-'END'
		regions:
		- {name: east, size: 2, nodeSelector: {topology.kubernetes.io/region: us-east-1}, domain: locks.svc.east.example}
		- {name: west, size: 2, domain: locks.svc.west.example}
		- {name: north, size: 1, domain: locks.svc.north.example}
		flags: [--survival-goal=region, --witness-regions=north]
		maxMemory: 400mb
		tls: {clients: mutual}
		backup: {upload: 'rclone copy "$1" offsite:backups', image: phonond-rclone, envSecret: bucket}
	END
	local volume='s/"name":"secrets","\(secret\|projected\)":.*}\]}},"updateStrategy"/"updateStrategy"/; s/"maxUnavailable":.//'
	# Helm 3 applies on the client, and Helm 4 on the server.
	local -A server_side=([east]=true [west]=false [north]=true)
	for region in east west north; do
		apply "$v050/chart" $region -f regions.yaml --set region=$region --server-side=${server_side[$region]}
		follow_notes
	done
	snapshot | sed "$volume" >before
	apply "$chart" east -f regions.yaml
	apply "$chart" west -f regions.yaml --set region=west
	apply "$chart" north --reuse-values
	snapshot | sed "$volume" | diff before - || fail "the upgrade has changed an object"
	for name in phonond phonond-west phonond-north; do
		check_node $name
	done
	expect_files phonond-west phonond-west-{0,1}.{node,resp}.{crt,key} client.{crt,key}
}

# The chart of 0.5.0 has no other place for a mirror's password.
test_an_upgrade_keeps_the_files_that_an_operator_has_added_to_the_secret() {
	three_regions
	local mirror='{east: {addresses: [a], password_file: /secrets/east}, west: {addresses: [b], password_file: /secrets/west}}'
	echo "flags: ['--mirror=$mirror']" >>regions.yaml
	apply "$v050/chart" phonond -f regions.yaml
	follow_notes
	kubectl patch secret phonond -p '{"stringData": {"east": "secret", "more.yaml": "log: {level: warn}"}}' >/dev/null
	apply "$chart" phonond -f regions.yaml
	check_node phonond
	expect_files phonond phonond-{0,1}.{node,resp}.{crt,key} east

	apply "$chart" phonond -f regions.yaml --set 'flags={--config=/secrets/more.yaml}'
	check_node phonond
	expect_files phonond phonond-{0,1}.{node,resp}.{crt,key} client.{crt,key} east more.yaml
}

test_an_upgrade_keeps_the_files_that_the_values_name_indirectly() {
	local mirror="{east: {addresses: [a], password_file: $PWD/pod/secrets/east}}" values
	three_regions
	apply "$v050/chart" phonond -f regions.yaml --set 'flags={--config,/secrets/more.yaml}' --skip-schema-validation
	follow_notes
	kubectl patch secret phonond -p '{"stringData": {"east": "secret", "more.yaml": "mirror: '"$mirror"'"}}' >/dev/null
	while read -r values; do
		apply "$chart" phonond -f regions.yaml -f <(echo "$values") --skip-schema-validation
		expect_files phonond phonond-{0,1}.{node,resp}.{crt,key} client.{crt,key} east more.yaml
		check_node phonond
	done <<-'END'
		flags: [--config, /secrets/more.yaml]
		flags: [--config=/secrets/more.yaml]
		flags: ['--mirror={west: {addresses: [a], password_file: /secrets/$(NAMESPACE)}}']
		extraEnvFrom: [{configMapRef: {name: settings}}]
		extraEnv: [{name: PHONOND_MIRROR, valueFrom: {secretKeyRef: {name: settings, key: mirror}}}]
	END
}
