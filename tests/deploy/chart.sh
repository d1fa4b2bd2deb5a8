#!/usr/bin/env bash
# The Helm chart on a real API server. There is no kubelet: the commands and probes that the server
# has stored run on three machines, under a load.
# shellcheck disable=SC2034,SC2154,SC2016,SC2317
. "$(dirname "$0")/../build/lib/fleet.sh"
needs_root_and helm etcd kube-apiserver kube-controller-manager kube-scheduler kubectl
step "there is a pgBackRest" find_pgbackrest
programs=$(unpack install | tail -n 1)
cp "$(command -v pgbackrest)" "$programs"

# The control plane runs on the loopback of the client's machine.
export KUBECONFIG=$work/kubeconfig
control() { ip netns exec "${net}d" env HOME="$work" "$@"; }
at_exit=('crash d' "${at_exit[@]}")
control_plane() {
	local token
	token=$(openssl rand -hex 16)
	echo "$token,admin,admin,system:masters" >"$work/tokens"
	openssl genrsa -out "$work/key" 2048
	control etcd --data-dir "$work/etcd" >"$work/etcd.log" 2>&1 &
	control kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir "$work/certs" \
		--bind-address 127.0.0.1 --advertise-address 10.0.0.4 --token-auth-file "$work/tokens" \
		--service-account-{key,signing-key}-file="$work/key" --service-account-issuer test \
		--service-cluster-ip-range 10.1.0.0/24 >"$homes/d/log" 2>&1 &
	control kubectl config set-cluster test --server https://127.0.0.1:6443 \
		--certificate-authority "$work/certs/apiserver.crt"
	control kubectl config set-credentials admin --token "$token"
	control kubectl config set-context test --cluster test --user admin
	control kubectl config use-context test
	at_last control kubectl label namespace default pod-security.kubernetes.io/enforce=restricted ||
		return 1
	control kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false \
		--secure-port 0 --controllers statefulset,job,serviceaccount,disruption,garbagecollector \
		>"$work/controllers.log" 2>&1 &
}
step "an API server runs" logged control_plane

cd "$top" || exit
step "volumes can grow" logged control kubectl create -f - <<'YAML'
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: disks, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: example/none
allowVolumeExpansion: true
YAML
step "the chart has no default secret" refused 'set secretName' \
	control helm install db deploy/chart --set image=x
step "it passes lint" logged control helm lint --strict deploy/chart \
	--set image=x,secretName=x,metrics.podMonitor=true
rendered() { control helm template db deploy/chart --set image=x,secretName=x "$@"; }
incomplete() {
	refused 'to name the repository' rendered --set group=new,restore.from=main &&
		refused 'another name' rendered --set backups.claimName=x,restore.from=main &&
		refused 'needs restore.from' rendered --set backups.claimName=x,restore.to=1 &&
		refused 'backups.retention' rendered --set backups.claimName=x,backups.retention=2weeks
}
step "it refuses backups and restores that can't work" incomplete
misspelt() {
	local value
	for value in backup.secretName=x storage.classname=x spread.nodes=never; do
		refused "${value%%[.=]*}" rendered --set "$value" || return 1
	done
}
step "it refuses values that it does not know" misspelt
with_account() {
	echo '{serviceAccountName: bucket, backups: {claimName: x, interval: off}}' | rendered -f - |
		grep -cE 'serviceAccountName: "bucket"|BACKUP_INTERVAL, value: "off"'
}
step "it takes a service account, and a bare off" gives 2 with_account
with_claim() {
	echo 'restore: {from: main, to: 12345678}' |
		rendered -f - --set group=new,backups.claimName=nfs,backups.time=02:30 >"$work/rendered" &&
		control kubectl create --dry-run=server -f "$work/rendered" &&
		gives 4 grep -cE 'claimName: "nfs"|BACKUP_DIR|BACKUP_TIME, value: "02:30"|_TO: "12345678"' \
			"$work/rendered"
}
step "it renders a claim for backups, and a GID" logged with_claim
from_page() { # heading, a change for sed
	control bash -ec "$(sed -n "/^## $1/,/^\`\`\`\$/p" docs/kubernetes.md |
		grep -E '^(kubectl|helm) ' | sed "${2:-}")"
}
step "the manual's commands install it" logged from_page Install
cat >"$work/extras.yaml" <<'YAML'
affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: rack}]}}
priorityClassName: high
podAnnotations: {example.com/port: 9187}
sidecars: [{name: exporter, image: exporter}]
service: {annotations: {example.com/internal: true}}
YAML
with_extras() {
	local pod=.spec.template
	control helm template more deploy/chart --set image=x,secretName=x -f "$work/extras.yaml" \
		-s templates/members.yaml -s templates/services.yaml |
		control kubectl create --dry-run=server -f - -o "jsonpath={$pod.spec.affinity.*.requiredDuringSchedulingIgnoredDuringExecution..topologyKey}\
{$pod.spec.priorityClassName}{$pod.spec.containers[*].name}\
{$pod.metadata.annotations.example\\.com/port}{.metadata.annotations.example\\.com/internal}"
}
step "pods and the Service take the operator's additions" \
	gives 'rackhighmember exporter9187true' with_extras
certificate() {
	openssl req -x509 -nodes -newkey rsa:2048 -subj '/CN=*.db-members.default.svc' \
		-keyout "$work/tls.key" -out "$homes/tls.crt" &&
		control kubectl create secret tls db-tls --cert "$homes/tls.crt" --key "$work/tls.key"
}
step "there is a certificate for clients" logged certificate
cat >"$work/values.yaml" <<'YAML'
tlsSecretName: db-tls
initScripts:
  items.sql: |
    CREATE TABLE items (id int8 PRIMARY KEY);
settings:
  app.text: it's "$$" and $(PGDATA)
  temp_file_limit: 10000000
  log_checkpoints: off
YAML
upgrade() { control helm upgrade db deploy/chart --reuse-values "$@"; }
step "an upgrade needs no running group" logged upgrade -f "$work/values.yaml"
install -d -o "$(account)" "$homes/bucket"
printf '%s\n' '[global]' "repo1-path=$homes/bucket" >"$work/pgbackrest.conf"
step "the manual's commands turn on backups" logged from_page Backups "s,=pgbackrest,=$work/pgbackrest,"
field() { control kubectl get "$1" -o "jsonpath={$2}"; }
step "three pods pass the restricted security standard" at_last gives 'db-0 db-1 db-2' \
	field pods '.items[*].metadata.name'
step "a second Service keeps each client on one member" gives 'ClientIP 5433 5432' \
	field service/db-sticky '.spec.sessionAffinity} {.spec.ports[0].port} {.spec.ports[0].targetPort'
step "the disruption budget keeps two" at_last gives 2 field pdb/db .status.desiredHealthy

# No kubelet reports on the pods and their volumes, so the test does.
report() { control kubectl patch "$1" --subresource status -p "{\"status\": $2}"; }
are_ready() { # True or False for each pod
	local i=0 value
	for value; do
		at_last report "pod/db-$((i++))" \
			'{"phase": "Running", "conditions": [{"type": "Ready", "status": "'"$value"'"}]}' || return 1
	done
}
uids() { field pods '.items[*].metadata.uid'; }
enlarged() {
	local i before
	before=$(uids)
	for i in 0 1 2; do
		report "pvc/data-db-$i" '{"phase": "Bound", "capacity": {"storage": "10Gi"}}' || return 1
	done
	from_page 'Enlarge the volumes' &&
		gives '20Gi 20Gi 20Gi' field pvc '.items[*].spec.resources.requests.storage' &&
		gives 20Gi field statefulset/db '.spec.volumeClaimTemplates[0].spec.resources.requests.storage' &&
		at_last gives 'db db db' field pods '.items[*].metadata.ownerReferences[0].name' &&
		gives "$before" uids
}
is_updated() {
	local revision
	revision=$(field statefulset/db .status.updateRevision) &&
		gives "$(field statefulset/db .metadata.generation)" field statefulset/db .status.observedGeneration &&
		gives "$revision $revision $revision" field pods '.items[*].metadata.labels.controller-revision-hash'
}
settled() { are_ready True True True && is_updated; }
step "the pods are updated" logged at_last settled
step "the manual's commands enlarge the volumes, and keep the pods" logged enlarged
restart() { upgrade --dry-run=server --set settings.work_mem=8MB "$@"; }
first_is_away() {
	are_ready False True True && refused 'db-0 is not ready' restart &&
		restart --set checkMajority=false && upgrade --set form=true
}
step "an upgrade restarts no pod that the majority needs" logged first_is_away
is_let_through() { are_ready "$@" && restart; }
step "it may mend the pod that is replaced first" logged is_let_through True True False
step "it may mend a group without a majority" logged is_let_through False False True
step "it runs when all are ready" logged is_let_through True True True

pod() { # machine, object
	control python3 tests/deploy/kubelet.py "$2" "$homes/$1/pod" &&
		chown -R "$(account)" "$homes/$1/pod"
}
echo '[ ! -e "$HOME/hostname" ] || hostname -F "$HOME/hostname"' >>"$homes/boot"
schedule() { # release; its pods get the machines
	local i name
	release=$1
	for i in 0 1 2; do
		name=${machines[i]}
		field "pod/$1-$i" .spec.hostname >"$homes/$name/hostname" || return 1
		host_of[$name]=$(cat "$homes/$name/hostname").$(field "pod/$1-$i" .spec.subdomain).default.svc
		data_of[$name]=$homes/$name/pod/var/lib/postgresql/member
	done
}
schedule db
PGPASSWORD=$(field secret/db .data.password | base64 -d)
export PGPASSWORD
member() { pod "$1" "statefulset/$release" && on "$1" sh pod/command; }
passes() { [ "$(http_status "$1" "$(cat "$homes/$1/pod/$2" 2>/dev/null)")" = 200 ]; }
is_ready() { passes "$1" readinessProbe; }
drain() { on "$1" sh pod/preStop; }

waiting() { boot b && publish b && at_last passes b livenessProbe && ! is_ready b; }
step "a pod that waits for the others is alive, and not ready" waiting
formed() { each boot c a && each publish a c && is_whole; }
step "the pods form a group" formed
step "settings arrive as they were written" gives "it's \"\$\$\" and \$(PGDATA)|10000000kB" \
	ask c "SELECT current_setting('app.text'), current_setting('temp_file_limit')"
step "clients get the operator's certificate" attempt d psql -c SELECT \
	"host=${host_of[b]} user=postgres sslmode=verify-full sslrootcert=../tls.crt"
annotation() { field pod/db-0 ".metadata.annotations.prometheus\\.io/$1"; }
step "metrics are where the annotations say" gives 200 \
	http_status a "$(annotation port)$(annotation path)"
has_secrets() { [ "$(cat "${data_of[$2]}/pg_group.secret")" = "${1/,/$'\n'}" ]; } # list, machine
# A running server may remove a file under the hands of chown.
refresh() { pod "$1" "statefulset/$release" || true; }
rotated() {
	local old new list
	old=$(field secret/db .data.secret | base64 -d) new=$(openssl rand -hex 32)
	for list in "$old,$new" "$new,$old" "$new"; do
		control kubectl patch secret db -p "{\"stringData\": {\"secret\": \"${list/,/\\n}\"}}" &&
			each refresh a b c && each "at_last has_secrets $list" a b c || return 1
	done
	is_whole
}
step "a changed Secret takes effect in the running pods" logged rotated
go_through_all

# One surplus member runs, and one is lost.
scaled_down() {
	local helm job
	crash c && at_last gives 2 ask a 'SELECT count(*) FROM pg_stat_replication_members
		WHERE connected' || return 1
	upgrade --set members=1 &
	helm=$!
	has_job() { job=$(control kubectl get pods -l job-name=db-shrink -o name) && [ -n "$job" ]; }
	at_last has_job && gives 3 field statefulset/db .spec.replicas && pod d job/db-shrink &&
		on d sh pod/command &&
		control kubectl patch "$job" --subresource status -p '{"status": {"phase": "Succeeded"}}' &&
		wait "$helm" && gives 1 field statefulset/db .spec.replicas && halt b &&
		gives 1 ask a 'SELECT count(*) FROM pg_stat_replication_members' &&
		ask a 'INSERT INTO items VALUES (0)'
}
step "a list with a mistake takes no member out" refused 'typo:7501 is to stay' \
	on d pgr shrink --peers "${host_of[a]},typo"
step "scaling down takes members out before their pods end" logged scaled_down
scaled_up() {
	upgrade --set members=3 && boot b && says b 'has left its group; to join' && ! is_ready b &&
		each wipe b c && each boot b c && is_whole && each nothing_lost a b c
}
step "scaling up works with new volumes, and names an old one" logged scaled_up

has_backup() { grep -q 'took a full backup' "$homes/$1/log"; }
restored() {
	local moment
	each 'at_last has_backup' b c && at_last has_moment && ask a 'DROP TABLE items' &&
		each halt a b c && each wipe a b c && from_page Restore "s/2027-[^']*/$moment/" &&
		at_last schedule db2 && each publish a b c && each boot a b c && is_whole &&
		each nothing_lost a b c && each 'at_last has_backup' a b c
}
# A backup's end is known only to the second.
has_moment() {
	local last
	last=$(find "$homes/bucket" -name backup.info -printf '%T@\n' | sort -n | tail -n 1)
	moment=$(ask a "SELECT now() WHERE now() > to_timestamp($last + 1)") && [ -n "$moment" ]
}
step "the manual's command restores the group as a second release" logged restored

# The nodes have no zones. One is empty, and one takes no pods.
spread() {
	local i
	control kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 \
		>"$work/scheduler.log" 2>&1 &
	for i in 1 2 3 4; do
		control kubectl create --validate=false -f - <<YAML || return 1
apiVersion: v1
kind: Node
metadata: {name: node$i, labels: {kubernetes.io/hostname: node$i}}
status: {capacity: {cpu: $((i == 3 ? 64 : 2)), memory: $((i == 3 ? 256 : 4))Gi, pods: 110}}
YAML
		[ "$i" = 4 ] || control kubectl taint node "node$i" node.kubernetes.io/not-ready- || return 1
	done
	control helm template apart deploy/chart --set image=x,secretName=x,members=5 -s templates/members.yaml |
		sed '/volumeClaimTemplates:/,$d; s/- {name: tmp, emptyDir: {}}/&\n        - {name: data, emptyDir: {}}/' |
		control kubectl create -f - && at_last gives '2 2 1' pods_on_nodes
}
pods_on_nodes() {
	control kubectl get pods -l app.kubernetes.io/instance=apart -o 'jsonpath={.items[*].spec.nodeName}' |
		tr ' ' '\n' | sort | uniq -c | sort -rn | awk '{print $1}' | paste -sd ' '
}
step "no node gets a majority of the members" logged spread
