#!/bin/sh
# Prints the manifests of several cells: kvorum.yaml once for each cell, and a ConfigMap.
#
#   sh cells.sh 4 | kubectl apply --filename -
#   kubectl wait --for=condition=Ready --timeout=5m pod --selector app.kubernetes.io/part-of=kvorum-cells
#   kubectl exec kvorum-cell0-0 -- kvorum cells init
#
# Cell 2 is the StatefulSet kvorum-cell2, with the options of the secret kvorum-cell2-options. All
# cells use the secret `kvorum` of kvorum.yaml.
# Services get KVORUM_CELLS with `envFrom: [{ configMapRef: { name: kvorum-cells } }]`.
#
# The number of cells is fixed at the first `kvorum cells init`: see docs/operate/cells.md.
set -eu

cells=${1-}
case $cells in
  2 | 4 | 8 | 16) ;;
  *)
    echo "usage: sh cells.sh CELLS, where CELLS is 2, 4, 8 or 16" >&2
    exit 2
    ;;
esac

endpoints=
cell=0
while [ "$cell" -lt "$cells" ]; do
  name=kvorum-cell$cell
  sed -E \
    -e '/^ *#/d' \
    -e "s/^(  (name|serviceName): )kvorum(-client)?\$/\\1$name\\3/" \
    -e "s/^( *labels: \\{ app: kvorum) \\}/\\1, app.kubernetes.io\\/part-of: kvorum-cells }/" \
    -e "s/\\{ app: kvorum/{ app: $name/" \
    -e "s/kvorum-([0-9])/$name-\\1/g" \
    -e "s/([.,])kvorum([:.])/\\1$name\\2/g" \
    -e "s/kvorum-options/$name-options/" \
    -e 's/^( *)envFrom:$/&\
\1  - configMapRef: { name: kvorum-cells }/' \
    "$(dirname "$0")/kvorum.yaml"
  echo ---
  endpoints="$endpoints${endpoints:+;}http://$name-0.$name:7101,http://$name-1.$name:7101,http://$name-2.$name:7101"
  cell=$((cell + 1))
done

cat <<END
apiVersion: v1
kind: ConfigMap
metadata:
  name: kvorum-cells
data:
  KVORUM_CELLS: $endpoints
END
