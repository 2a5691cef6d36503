# Tests of the upgrades that would break a cluster.

sized() { echo "--set=regions[0].name=main,regions[0].size=$1"; }

test_a_region_does_not_shrink_before_its_nodes_have_left() {
	apply "$v060/chart" phonond "$(sized 5)"
	refuses 'would delete 4 of 5 pods at once' upgrade phonond "$chart" "$(sized 1)"
	start_workers
	follow_notes
	expect_budgets phonond:5
	refuses 'phonond-4, which is still serving. Have it leave first: see "Shrink a region"' upgrade phonond "$chart" "$(sized 4)"
	refuses 'phonond-3, which is still serving' upgrade phonond "$chart" --reset-values
}

test_the_nodes_keep_their_identity() {
	apply "$v060/chart" phonond
	for value in cluster=other 'flags={--cluster-name=other}'; do
		refuses "the cluster's name cannot change from prod to other" upgrade phonond "$chart" --set "$value"
	done
	refuses '--data-dir cannot change' upgrade phonond "$chart" --set 'flags={--data-dir=/data/other}'
	refuses '--node cannot change' upgrade phonond "$chart" --set 'flags={--node=new-$(POD)}'
	refuses 'would rename the StatefulSet' upgrade phonond "$chart" --set name=other
}

test_a_subchart_keeps_the_name_of_its_cluster() {
	mkdir -p parent/charts
	cp -r "$chart" parent/charts/phonond
	echo '{apiVersion: v2, name: parent, version: 1.0.0}' >parent/Chart.yaml
	apply ./parent all
	apply ./parent all --set phonond.image=next
	refuses "the cluster's name cannot change" upgrade all ./parent --set phonond.cluster=other
}

test_a_change_of_storage_names_its_procedure() {
	apply "$v060/chart" phonond
	refuses 'see "Enlarge the disks"' upgrade phonond "$chart" --set storage.size=20Gi
	refuses 'cannot shrink from 10Gi to 10G' upgrade phonond "$chart" --set storage.size=10G
	refuses 'storage.size: "20gb" is not a quantity' upgrade phonond "$chart" --set storage.size=20gb
	refuses 'storage.class cannot change' upgrade phonond "$chart" --set storage.class=fast
	apply "$chart" phonond --set storage.size=10240Mi
}

test_the_checks_hold_while_the_pods_have_no_statefulset() {
	apply "$v050/chart" phonond --set maxMemory=512mb
	eventually expect statefulset/phonond '{.status.replicas}' 3
	kubectl delete statefulset phonond --cascade=orphan >/dev/null
	refuses "the cluster's name cannot change" upgrade phonond "$chart" --set cluster=other
	refuses 'would delete 2 of 3 pods' upgrade phonond "$chart" "$(sized 1)"
	apply "$chart" phonond --set maxMemory=512mb,storage.size=20Gi
}
