# Tests of the trusted port.

test_the_trusted_port_stays_inside_kubernetes_and_under_the_network_policy() {
	local ports='{range .items[*]}{.metadata.name} {.spec.type} {.spec.ports[*].port};{end}'
	local others='phonond LoadBalancer 6379 26379;phonond-nodes ClusterIP 7379 7946 7946 8379;'
	local values=(--set service.type=LoadBalancer --set networkPolicy.enabled=true)
	install phonond "${values[@]}"
	expect services "$ports" "$others"

	install phonond "${values[@]}" --set 'trusted.networks={10.244.0.0/16,fd00::/8}' --set trusted.user=workers
	expect services "$ports" "${others}phonond-trusted ClusterIP 6380;"
	expect statefulset/phonond '{..ports[?(@.name=="trusted")].containerPort}' 6380
	expect networkpolicy/phonond '{.spec.ingress[1].ports[*].port}' '6379 26379 6380'
	grep -q '0.0.0.0:6380 serves 10.244.0.0/16, fd00::/8 .* as the user workers' check.txt || fail "$(<check.txt)"
}

test_bad_trusted_values_are_refused() {
	refuses 'covers every address' template "$chart" --set 'trusted.networks={0.0.0.0/0}'
	for network in 10.1/16 10.244.0.1/16 10.300.0.0/16 0.0.0.0; do
		refuses 'is not a network' template "$chart" --set "trusted.networks={$network}"
	done
	refuses 'trusted.user needs trusted.networks' template "$chart" --set trusted.user=workers
}
