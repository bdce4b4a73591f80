# shellcheck shell=bash
# Runs in kubectl's image. For a rolling takeover, it deletes etcd's StatefulSet without its pods, and labels them so that the chart's StatefulSet adopts them.
# For a swap it changes nothing. The arguments are the labels. TAKEOVER is the value quorate.takeover.
set -euo pipefail

fail() { echo "$*" && exit 1; }

label_pods() { # LABEL ...
  local pod found
  for pod in $PODS; do
    found=$(kubectl get pod "$pod" --ignore-not-found --output=name)
    [ -z "$found" ] || kubectl label "$found" "$@"
  done
}

echo "$(</takeover/report)"
case $(</takeover/method),$TAKEOVER in
  rolling,*) ;;
  swap,auto) echo "All members are stopped and swapped together, with a short downtime." && exit 0 ;;
  swap,*) fail "A rolling takeover is not possible, and nothing was changed. See \"Rolling update\" above, or accept a short downtime with quorate.takeover=swap." ;;
  *) fail "The check of etcd failed, and nothing was changed. Resolve the error above. quorate.takeover=swap skips this check, and has a short downtime." ;;
esac

# This Job may outlive a `helm upgrade` that has timed out.
uid=$(kubectl get statefulset "$STATEFULSET" --output='jsonpath={.metadata.uid}')
[ "$uid" = "$STATEFULSET_UID" ] || fail "The StatefulSet $STATEFULSET was replaced during the upgrade, and nothing was changed. Run the upgrade again."

# Labeling comes first, so that an interrupted upgrade can be repeated. The second pass finds a pod that was recreated in between.
label_pods "$@"
kubectl delete statefulset "$STATEFULSET" --cascade=orphan
label_pods "$@"
echo "The members are replaced one at a time. Afterwards, finalize the cluster with: quoratectl migrate finalize"
