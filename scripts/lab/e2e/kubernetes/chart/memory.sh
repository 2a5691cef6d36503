# Tests of maxMemory.

test_max_memory_has_the_spellings_of_the_server() {
	local size by_server by_chart
	install phonond
	for size in 0 512 64b 64k 64kb 32M 512Mi '1.5 GiB' 0.25g +1gb 08mb 16tb lots '' -1 1.5 1.5b 1.024gb .5gb 1e9 1pb 1bb 17tb; do
		by_server=accepts by_chart=accepts
		"${node[@]}" "--max-memory=$size" >/dev/null 2>&1 || by_server=rejects
		helm template "$chart" --set-string "maxMemory=$size,resources.memory=64Ti" >/dev/null 2>&1 || by_chart=rejects
		[ $by_server = $by_chart ] || fail "the server $by_server '$size', and the chart $by_chart it"
	done
	refuses '"lots" is not a size' template "$chart" --set maxMemory=lots
	refuses '"lots" is not a size' template "$chart" --set 'flags={--max-memory=lots}'

	echo 'maxMemory: 400000000' >values.yaml
	helm template "$chart" -f values.yaml >manifest.yaml
	grep -q -e '--max-memory=400000000 ' manifest.yaml || fail "a number does not reach the node as it is"
}

test_max_memory_is_at_most_three_fifths_of_the_limit() {
	local limit most more
	while read -r limit most more; do
		helm template "$chart" --set-string "resources.memory=$limit,maxMemory=$most" >/dev/null
		refuses 'more than three fifths' template "$chart" --set-string "resources.memory=$limit,maxMemory=$more"
	done <<-END
		1Gi 614mb 615mb
		1000Mi 600mb 629145601
		2.5Gi 1.5GiB 1.51gb
		1G 600m 600mb
		5e9 3g 3gi
		1000000000 600000k 600001k
	END
	refuses 'Lower maxMemory to 614mb, or raise resources.memory to 6827Mi' template "$chart" --set maxMemory=4gb
	refuses 'more than three fifths' template "$chart" --set 'flags={--max-memory=4gb}'
	refuses '"1gb" is not a quantity' template "$chart" --set resources.memory=1gb
}

test_a_release_with_too_little_memory_upgrades_unless_it_gets_worse() {
	apply "$v050/chart" phonond --set maxMemory=768mb
	apply "$chart" phonond --set maxMemory=768mb
	grep -q 'Caution: maxMemory 768mb is more than three fifths' notes.txt || fail "the notes do not warn"
	refuses 'more than three fifths' upgrade phonond "$chart" --set maxMemory=769mb
	refuses 'more than three fifths' upgrade phonond "$chart" --set maxMemory=768mb,resources.memory=1000Mi
}

# The schema admits only --name=value, but Helm can be told to skip it.
test_max_memory_is_checked_in_every_form_of_its_flag() {
	local flags
	for flags in --max-memory,4gb --max-memory=1mb,--log-level,warn,--max-memory,4gb; do
		refuses "does not match pattern '^--'" template "$chart" --set "flags={$flags}"
		refuses 'maxMemory 4gb is more than three fifths' template "$chart" --set "flags={$flags}" --skip-schema-validation
	done

	apply "$v050/chart" phonond --set 'flags={--max-memory,768mb}' --skip-schema-validation
	apply "$chart" phonond --set maxMemory=768mb
}
