# Tests of the objects for the Prometheus operator.

# define_kind KIND lets the API server store a kind of the operator. It does not validate the fields.
define_kind() {
	local name=${1,,}s.monitoring.coreos.com
	kubectl apply -f - <<-END
		apiVersion: apiextensions.k8s.io/v1
		kind: CustomResourceDefinition
		metadata: {name: $name}
		spec: {group: monitoring.coreos.com, scope: Namespaced, names: {kind: $1, plural: ${1,,}s}, versions: [
		  {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}
	END
	kubectl wait --for condition=Established "customresourcedefinition/$name"
} >/dev/null

test_the_prometheus_rule_has_the_alerts_of_the_manual() {
	define_kind PrometheusRule
	apply "$chart" phonond --set metrics.prometheusRule.enabled=true,metrics.prometheusRule.labels.release=prometheus
	expect prometheusrule/phonond '{.metadata.labels.release}' prometheus
	{
		printf '%s\n' 'apiVersion: monitoring.coreos.com/v1' 'kind: PrometheusRule' 'metadata: {name: manual}' 'spec:'
		sed 's/^/  /' "$checkout/docs/monitoring/alerts.yaml"
	} | kubectl create -f - >/dev/null
	expect prometheusrule/phonond '{.spec}' "$(field prometheusrule/manual '{.spec}')"
}

# kubectl stands in for Prometheus, and scrapes a real node by its address.
test_the_settings_of_the_pod_monitor_scrape_a_node() {
	local endpoint='.spec.podMetricsEndpoints[0]' scheme port path server ca cert key deadline=$((SECONDS + 60))
	define_kind PodMonitor
	install phonond --set 'regions[0].name=main,regions[0].size=1,tls.clients=mutual' \
		--set metrics.podMonitor.enabled=true,metrics.podMonitor.basicAuthSecret=login,metrics.podMonitor.interval=15s
	expect podmonitor/phonond '{.spec.selector.matchLabels}' "$(field statefulset/phonond '{..template.metadata.labels}')"
	expect podmonitor/phonond "{$endpoint.interval} {..relabelings[?(@.targetLabel=='job')].replacement} {..basicAuth.password} {..ca.secret.name}" \
		'15s phonond {"key":"password","name":"login"} phonond'
	read -r scheme port path server ca cert key < <(field podmonitor/phonond \
		"{$endpoint.scheme} {$endpoint.port} {$endpoint.path} {..serverName} {..ca.secret.key} {..cert.secret.key} {..keySecret.key}{'\n'}")
	port=$(field statefulset/phonond "{..ports[?(@.name=='$port')].containerPort}")

	node_command phonond server
	"${node[@]}" --regions=main=127.0.0.1 --cluster-advertise=127.0.0.1 >node.log 2>&1 &
	until kubectl --kubeconfig /dev/null --server "$scheme://127.0.0.1:$port" --tls-server-name "$server" \
		--certificate-authority "pod/secrets/$ca" --client-certificate "pod/secrets/$cert" --client-key "pod/secrets/$key" \
		--username default --password "$(<pod/secrets/password)" get --raw "$path" >metrics.txt 2>&1 &&
		grep -q '^phonond_ready' metrics.txt; do
		[ $SECONDS -lt $deadline ] || fail "$(tail metrics.txt node.log)"
		sleep 0.2
	done
	kill $!
	wait $!
}
