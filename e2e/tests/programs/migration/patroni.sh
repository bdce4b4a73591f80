#!/usr/bin/env bash
# Moves Patroni from a three-member etcd to a standby, by the steps of docs/standby.md. PostgreSQL's primary must keep accepting writes.
. "$(dirname "$0")/common.sh"

postgres=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -1)
TTL=20
touch ledger failures

start_patroni() { # NUMBER ENDPOINTS
  cat >"pg$1.yml" <<END
scope: trial
name: pg$1
restapi: {listen: '127.0.0.1:800$1', connect_address: '127.0.0.1:800$1'}
etcd3: {hosts: '${2//http:\/\//}'}
bootstrap: {dcs: {ttl: $TTL, loop_wait: 2, retry_timeout: 9}, initdb: [no-sync]}
postgresql:
  {listen: '127.0.0.1:543$1', connect_address: '127.0.0.1:543$1', data_dir: $PWD/pg$1, bin_dir: $postgres, pgpass: $PWD/pgpass$1,
   authentication: {superuser: {username: postgres}, replication: {username: replicator}}, parameters: {unix_socket_directories: $PWD},
   pg_hba: [host all all 127.0.0.0/8 trust, host replication all 127.0.0.0/8 trust]}
END
  # PostgreSQL does not run as root.
  start "pg$1" unshare --user --map-user=65534 --map-group=65534 patroni "pg$1.yml"
}

sql() { "$postgres/psql" --no-psqlrc --no-align --tuples-only --quiet "postgresql://postgres@127.0.0.1:543$1" --command "$2"; } # NUMBER STATEMENT

write() {
  local n=0
  until [ -e done ]; do
    n=$((n + 1))
    if sql 1 "INSERT INTO rows VALUES ($n)"; then echo "$n $EPOCHREALTIME" >>ledger; else echo $n >>failures; fi
    sleep 0.05
  done
}

start_source
start_patroni 1 $SOURCE
await curl --fail 127.0.0.1:8001/primary
start_patroni 2 $SOURCE
await curl --fail 127.0.0.1:8002/replica
sql 1 'CREATE TABLE rows (number bigint)'
start writer write
start_standby

patronictl --config-file=pg1.yml pause --wait >>patronictl.log
for n in 2 1; do
  stop pg$n
  start_patroni $n "$STANDBY"
  await curl --fail "127.0.0.1:800$n/patroni"
done
await curl --fail 127.0.0.1:8001/leader
patronictl --config-file=pg1.yml resume --wait >>patronictl.log

: >pg1.log
promote
# The leader key must outlive its TTL on the new primary.
deadline=$((SECONDS + TTL + 5))
while [ $SECONDS -lt $deadline ]; do await_more ledger 10; done
touch done
wait "${pids[writer]}"
[ ! -s failures ] || fail "$(wc -l <failures) inserts have failed"
! grep -aE 'ERROR|demot' pg1.log >&2 || fail "Patroni has noticed the promotion"
[ "$(etcdctl --endpoints="$STANDBY" get /service/trial/leader --print-value-only)" = pg1 ] || fail "the leader has changed"
has_all_rows() { [ "$(sql 2 'SELECT count(*) FROM rows')" = "$(wc -l <ledger)" ]; }
await has_all_rows
longest_pause ledger
