# shellcheck shell=bash
# Runs in Quorate's image, and writes "rolling", "swap" or "failed" to /takeover/method. It does not fail, because Helm prints no log of an init container.
# The arguments are quoratectl and its flags. ENDPOINTS has the client URLs of all members, separated by commas.
set -uo pipefail
exec >/takeover/report 2>&1

choose() { echo "$1" >/takeover/method && exit 0; }

"$@" --endpoints="$ENDPOINTS" endpoint health || choose failed
"$@" --endpoints="$ENDPOINTS" migrate check || choose failed
# The report describes the release of only one endpoint.
method=rolling
for endpoint in ${ENDPOINTS//,/ }; do
  report=$("$@" --endpoints="$endpoint" --write-out=json migrate check)
  case $report in
    # A return to etcd is unfinished, and the members that run Quorate cannot take part in a swap.
    *'"is_mixed":true'*) choose rolling ;;
    *'"rolling_update":"possible, without downtime'*) ;;
    *'"rolling_update":"not possible'* | *'"rolling_update":"possible only'*) method=swap && echo "etcd at $endpoint cannot form a mixed cluster." ;;
    *) echo "Unexpected report of $endpoint: $report" && choose failed ;;
  esac
done
choose $method
