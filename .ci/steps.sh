# Runs the steps of .ci/nightly and .ci/release. A failed step does not stop the later ones.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# A test that cannot run fails instead of being skipped: see test/support/needs.ts.
export CI=true

seed=${KVORUM_TEST_SEED:-$(date -u +%y%m%d)}
if ! [[ $seed =~ ^[1-9][0-9]{0,5}$ ]]; then
  echo "KVORUM_TEST_SEED must be a whole number from 1 to 999999, not '$seed'" >&2
  exit 2
fi
# Steps name the seed if they want it. The mutants need the default, with which tests catch them.
unset KVORUM_TEST_SEED

names_of() {
  cut -d ' ' -f 1 <<<"$1"
}

# $1: argument of .ci/setup. $2: a line for each step, with its name and its command.
# $3: names of the steps of a whole run. Further arguments: the steps to run instead, --all or --list.
run_steps() {
  local name command started result status=0 results="seed $seed" names=("${@:4}")
  local -A commands
  while read -r name command; do commands[$name]=$command; done <<<"$2"
  if [ "${4-}" = --list ]; then
    echo "$2"
    return
  elif [ "${4-}" = --all ]; then
    run_steps "$1" "$2" "$(names_of "$2")"
    return
  fi
  for name in "${names[@]}"; do
    if [[ -z $name || -z ${commands[$name]-} ]]; then
      echo "there is no step '$name': --list shows the steps" >&2
      return 2
    fi
  done
  if [[ $# = 3 || ! -d node_modules ]]; then npm ci; fi
  if [ $# = 3 ]; then read -r -d '' -a names <<<"$3" || true; fi
  .ci/setup "$1"
  export PATH=$PWD/node_modules/.bin:$PATH
  npm run -s build

  for name in "${names[@]}"; do
    printf '\n== %s: %s\n' "$name" "${commands[$name]}"
    started=$SECONDS
    result=passed
    bash -c "${commands[$name]}" </dev/null || { result=FAILED status=1; }
    results+=$'\n'"$name: $result in $((SECONDS - started)) s"
  done
  printf '\n%s\n' "$results"
  return $status
}
