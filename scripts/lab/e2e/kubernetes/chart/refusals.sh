# Tests of the upgrades that would break a cluster.

sized() { echo "--set=regions[0].name=main,regions[0].size=$1"; }

# serve N lets the pods of the last release start, and waits until the StatefulSet phonond has N that are ready.
serve() {
	start_workers
	follow_notes
	eventually expect statefulset/phonond '{.status.readyReplicas}' "$1"
}

# follow_refusal ARGUMENT... runs the command that a refused upgrade names, and repeats the upgrade.
follow_refusal() {
	run "$(helm upgrade phonond "$chart" "$@" 2>&1 | sed -n 's/.*Run this, and upgrade again: //p')"
	apply "$chart" phonond "$@"
}

test_a_region_does_not_shrink_before_its_nodes_have_left() {
	apply "$v070/chart" phonond "$(sized 5)"
	serve 5
	refuses 'would delete 4 of 5 pods at once' upgrade phonond "$chart" "$(sized 1)"
	refuses 'phonond-4, which is still serving. Have it leave first: see "Shrink a region"' upgrade phonond "$chart" "$(sized 4)"
	refuses 'phonond-3, which is still serving' upgrade phonond "$chart" --reset-values

	kubectl delete secret phonond >/dev/null
	eventually expect statefulset/phonond '{.status.availableReplicas}' 0
	refuses 'would delete 4 of 5 pods at once' upgrade phonond "$chart" "$(sized 1)"
}

test_a_size_that_never_served_can_be_corrected() {
	apply "$chart" phonond "$(sized 7)"
	apply "$chart" phonond "$(sized 3)"
	kubectl delete pods -l app=phonond >/dev/null
	serve 3
	apply "$chart" phonond "$(sized 7)"
	eventually expect pod/phonond-6 '{.status.phase}' Running
	apply "$chart" phonond "$(sized 3)"
}

test_the_nodes_keep_their_identity() {
	apply "$v070/chart" phonond
	serve 3
	for value in cluster=other 'flags={--cluster-name=other}'; do
		refuses "the cluster's name cannot change from prod to other" upgrade phonond "$chart" --set "$value"
	done
	refuses '--data-dir cannot change' upgrade phonond "$chart" --set 'flags={--data-dir=/data/other}'
	refuses '--node cannot change' upgrade phonond "$chart" --set 'flags={--node=new-$(POD)}'
	refuses 'would rename the StatefulSet' upgrade phonond "$chart" --set name=other
	refuses 'region cannot change from main to x' upgrade phonond "$chart" --set 'flags={--region=x}'
	apply "$chart" phonond --set 'flags={--log-store=wal}' # the disks can be replaced one at a time
}

test_a_wrong_identity_can_be_corrected() {
	apply "$chart" phonond --set 'cluster=oops,name=oops,regions[0].name=oops,regions[0].size=3'
	apply "$chart" phonond --reset-values
	serve 3
	apply "$v060/chart" phonond --set 'cluster=oops,flags={--region=oops}'
	refuses 'cannot change from prod to oops' upgrade phonond "$chart" --reuse-values
	apply "$chart" phonond --reset-values
}

test_an_installed_region_is_not_dropped() {
	add_region "$v070/chart" main
	add_region "$v070/chart" west
	apply "$v070/chart" main -f regions.yaml
	refuses 'regions omits west, which is still installed' upgrade main "$chart" --set image=next
	kubectl delete statefulset phonond-west --cascade=orphan >/dev/null
	refuses 'regions omits west, which is still installed' upgrade main "$chart" --set image=next
	helm uninstall west >/dev/null
	apply "$chart" main --set image=next
}

test_a_subchart_keeps_the_name_of_its_cluster() {
	mkdir -p parent/charts
	cp -r "$chart" parent/charts/phonond
	echo '{apiVersion: v2, name: parent, version: 1.0.0}' >parent/Chart.yaml
	apply ./parent all --render-subchart-notes
	serve 3
	apply ./parent all --set phonond.image=next
	refuses "the cluster's name cannot change" upgrade all ./parent --set phonond.cluster=other
}

test_a_change_of_storage_names_its_procedure() {
	apply "$v070/chart" phonond
	serve 3
	refuses 'see "Enlarge the disks"' upgrade phonond "$chart" --set storage.size=20Gi
	refuses 'cannot shrink from 10Gi to 10G' upgrade phonond "$chart" --set storage.size=10G
	refuses 'storage.size: "20gb" is not a quantity' upgrade phonond "$chart" --set storage.size=20gb
	refuses 'storage.class cannot change' upgrade phonond "$chart" --set storage.class=fast
	apply "$chart" phonond --set storage.size=10240Mi
}

test_wrong_storage_can_be_corrected() {
	local claims
	apply "$chart" phonond --set storage.class=typo
	eventually expect statefulset/phonond '{.status.replicas}' 3
	follow_refusal --set storage.class=standard
	serve 3
	eventually expect pvc/phonond-backup '{.status.phase}' Bound

	claims=$(nodes pvc .metadata.uid)
	helm uninstall phonond --wait >/dev/null
	apply "$chart" phonond --set storage.class=standard,storage.size=100Gi
	follow_refusal --set storage.class=standard
	[ "$(nodes pvc .metadata.uid)" = "$claims" ] || fail "the advice has deleted a volume"
}

test_the_checks_hold_while_the_pods_have_no_statefulset() {
	apply "$v050/chart" phonond --set maxMemory=768mb
	serve 3
	kubectl delete statefulset phonond --cascade=orphan >/dev/null
	refuses "the cluster's name cannot change" upgrade phonond "$chart" --set cluster=other
	refuses 'would rename the StatefulSet phonond to other' upgrade phonond "$chart" --set name=other
	refuses 'cannot shrink from 10Gi to 1Gi' upgrade phonond "$chart" --set storage.size=1Gi
	refuses 'would delete 2 of 3 pods' upgrade phonond "$chart" "$(sized 1)"
	apply "$chart" phonond --set maxMemory=768mb,storage.size=20Gi
}
