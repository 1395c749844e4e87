#!/usr/bin/env bash
# Tests a copy of tests/run, with stand-ins for cargo, id and .ci/setup.
set -euo pipefail
root=$(mktemp -d)
trap 'rm -r "$root"' EXIT
mkdir -p "$root"/{.ci,bin,tests/needs}
cp "$(dirname "$0")/../../run" "$root/tests/run"
printf '# A comment.\nSharedData A reason.\nGo\n' >"$root/tests/needs/allowed.txt"
echo 'echo "setup ran"; exit 1' >"$root/.ci/setup"
printf '#!/bin/sh\necho "$USER_ID"\n' >"$root/bin/id"
cat >"$root/bin/cargo" <<'END'
#!/usr/bin/env bash
[ "$*" != "nextest --version" ] || exit "$NO_NEXTEST"
echo "cargo $*."
[[ $* != *--doc ]] || exit "$DOC_STATUS"
printf '%b' "$SKIPS" >>"$TERCET_SKIPS"
exit "$STATUS"
END
chmod +x "$root"/bin/*
export PATH="$root/bin:$PATH" USER_ID=1000 NO_NEXTEST=0 DOC_STATUS=0 STATUS=0 SKIPS='' TERCET_NO_SETUP=''

# Usage: expect STATUS PATTERN [ARGUMENTS OF tests/run]
expect() {
    local status=0 output
    output=$(bash "$root/tests/run" "${@:3}" 2>&1) || status=$?
    [[ $status == "$1" && $output == $2 ]] && return
    printf 'line %s: expected status %s and %s, got status %s and:\n%s\n' "${BASH_LINENO[0]}" "$1" "$2" "$status" "$output" >&2
    exit 1
}

shared='SharedData\ta\tProvide it.\n'
mixed="$shared$shared"'Go\ta\tInstall Go.\nGo\tb\tInstall Go.\n'
for NO_NEXTEST in 0 1; do
    expect 0 '*0 tests were skipped' --strict
    SKIPS=$shared expect 0 '*1 test was skipped*Provide it.' --strict
    SKIPS=$mixed expect 0 '*2 tests were skipped*2  Go *Install Go.*1  SharedData *Provide it.'
    SKIPS=$mixed expect 1 '*does not allow*Go: a*Go: b' --strict
    SKIPS=$mixed STATUS=101 expect 101 '*2 tests were skipped*'
    SKIPS=$mixed STATUS=101 expect 101 '*does not allow*' --strict
    expect 0 '*--workspace --locked* one two.*' one --strict two
done
NO_NEXTEST=0
DOC_STATUS=7 expect 7 '*cargo nextest run*0 tests were skipped'
expect 0 '*cargo nextest run --locked -p tercet.*' -p tercet
expect 0 'cargo test*'
USER_ID=0 expect 0 'setup ran*setup failed*cargo nextest run*'
USER_ID=0 TERCET_NO_SETUP=1 expect 0 'cargo test*'
