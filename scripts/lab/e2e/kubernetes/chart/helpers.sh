# Helpers for the tests of scripts/lab/chart.sh. Each test starts in an empty namespace and directory.

fail() {
	echo "FAIL: $*" >&2
	exit 1
}

# enter NAME creates a namespace and a directory, and makes them the current ones.
enter() {
	namespace=$1
	mkdir "$dir/$1"
	cd "$dir/$1"
	kubectl create -f - <<-END
		{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "$1", "labels":
		{"pod-security.kubernetes.io/enforce": "restricted", "pod-security.kubernetes.io/warn": "restricted"}}}
	END
	kubectl config set-context --current --namespace "$1"
} >/dev/null

# field OBJECT JSONPATH prints a part of an object.
field() { kubectl get "$1" -o "jsonpath=$2"; }

# expect OBJECT JSONPATH WANT
expect() {
	local got
	got=$(field "$1" "$2")
	[ "$got" = "$3" ] || fail "$1 $2 is '$got', want '$3'"
}

# eventually COMMAND... waits until a command succeeds.
eventually() {
	local deadline=$((SECONDS + 180)) output
	until output=$("$@" 2>&1); do
		[ $SECONDS -lt $deadline ] || fail "$*: $output"
		sleep 0.2
	done
}

# refuses MESSAGE ARGUMENT... checks that helm fails with a message.
refuses() {
	local message=$1 output
	shift
	if output=$(helm "$@" 2>&1); then
		fail "helm $* succeeds"
	fi
	[[ $output == *"$message"* ]] || fail "helm $*: want '$message', got: $output"
}

# apply CHART RELEASE ARGUMENT... installs or upgrades a release, which must cause no warning.
apply() {
	helm upgrade --install "$2" "$1" "${@:3}" >notes.txt 2>warnings.txt || fail "$(<warnings.txt)"
	if grep -i 'warning' warnings.txt | grep -v 'readable'; then
		fail "helm warns"
	fi
}

# follow_notes creates the certificates and the Secret, with the commands that the last release has printed.
follow_notes() { eval "$(grep '^  \(HOSTS=\|phonond cert \|secret.sh \)' notes.txt)" >/dev/null; }

# install NAME ARGUMENT... installs or upgrades the release of the StatefulSet NAME, follows its notes, and checks it.
install() {
	apply "$chart" "$@"
	follow_notes
	kubectl create job "$1-$SECONDS-$RANDOM" --from "cronjob/$1-backup" --warnings-as-errors >/dev/null
	check_node "$1"
}

# The template prints a line for each Secret that a volume has in whole, and for each file that it selects:
# MOUNT MODE SECRET OPTIONAL [KEY PATH].
secret_mounts='{{define "source"}}{{or .secretName .name}} {{or .optional false}}{{end}}
{{- $pod := .spec.template.spec}}{{range $mount := (index $pod.containers 0).volumeMounts}}{{range $pod.volumes}}
{{- if eq .name $mount.name}}
{{- with $s := .secret}}{{range or .items 1}}{{$mount.mountPath}} {{$s.defaultMode}} {{template "source" $s}}
{{- if $s.items}} {{.key}} {{.path}}{{end}}{{"\n"}}{{end}}{{end}}
{{- with $p := .projected}}{{range .sources}}{{$s := .secret}}{{range $s.items}}
{{- $mount.mountPath}} {{$p.defaultMode}} {{template "source" $s}} {{.key}} {{.path}}{{"\n"}}{{end}}{{end}}{{end}}
{{- end}}{{end}}{{end}}'

# mount_secrets NAME writes the files that a pod of a StatefulSet gets from Secrets below the directory pod.
mount_secrets() {
	local mounts mount mode secret optional key path name data
	local -A secrets
	rm -rf pod
	mounts=$(kubectl get statefulset "$1" -o "go-template=$secret_mounts")
	while read -r mount mode secret optional key path; do
		mkdir -p "pod$mount"
		: "${secrets[$secret]:=$(kubectl get secret "$secret" -o 'go-template={{range $k, $v := .data}}{{println $k $v}}{{end}}')}"
		while read -r name data; do
			if [ "$name" = "${key:-$name}" ]; then
				base64 -d <<<"$data" >"pod$mount/${path:-$name}"
				chmod "$(printf %o "$mode")" "pod$mount/${path:-$name}"
			fi
		done <<<"${secrets[$secret]}"
		[ -e "pod$mount/$path" ] || [ "$optional" = true ] || fail "$1 cannot start: the Secret $secret has no $key"
	done <<<"$mounts"
}

# node_command NAME SUBCOMMAND... sets the array node to phonond with the variables, flags and files of a StatefulSet's
# first pod.
node_command() {
	local container='.spec.template.spec.containers[0]' variables flags
	local expand="s/\$(POD)/$1-0/g; s/\$(NAMESPACE)/$namespace/g; s,\(^\|[= ]\)/\(secrets\|mirror\|data\)/,\1$PWD/pod/\2/,g"
	mount_secrets "$1"
	mapfile -t variables < <(field "statefulset/$1" "{range $container.env[?(@.value)]}{.name}={.value}{'\n'}{end}" | sed "$expand")
	mapfile -t flags < <(field "statefulset/$1" "{range $container.args[1:]}{@}{'\n'}{end}" | sed "$expand")
	node=(env "${variables[@]}" phonond "${@:2}" "${flags[@]}")
}

# check_node NAME has phonond validate the configuration of a StatefulSet's first pod.
check_node() {
	node_command "$1" config check
	"${node[@]}" >check.txt 2>&1 || fail "$1: $(<check.txt)"
}

# three_regions writes regions.yaml, with regions that share a namespace.
three_regions() {
	echo 'regions: [{name: east, size: 2}, {name: west, size: 2}, {name: north, size: 1}]' >regions.yaml
}
