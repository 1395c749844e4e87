#!/usr/bin/env bash
# Tests a copy of tests/run, with stand-ins for cargo, jepsen and .ci/setup.
set -euo pipefail
root=$(mktemp -d)
trap 'rm -r "$root"' EXIT
mkdir -p "$root"/{.ci,bin,debug,tests/needs}
cp "$(dirname "$0")/../../run" "$root/tests/run"
printf '# A comment.\nSharedData A reason.\nGo\n' >"$root/tests/needs/allowed.txt"
printf '# A comment.\n\nfast  tutorial  A reason.\nslow  http::\nheavy shop::\n' >"$root/tests/tiers"
echo 'echo "setup ran"; exit 1' >"$root/.ci/setup"
printf '#!/bin/sh\necho "one seed"; exit "$SEED_STATUS"\n' >"$root/debug/jepsen"
cat >"$root/bin/cargo" <<'END'
#!/usr/bin/env bash
case $* in
"nextest --version") exit "$NO_NEXTEST" ;;
*--no-run*) printf '{"executable":"%s"}\n' "$PWD"/debug/{jepsen,deps/jepsen-1} && exit "$BUILD_STATUS" ;;
*no_such_test) echo "running 0 tests" && exit ;;
*ignored_test) printf 'running 1 test\ntest result: ok. 0 passed; 0 failed; 1 ignored\n' && exit ;;
*passing_test) printf 'running 0 tests\nrunning 10 tests\ntest result: ok. 10 passed; 0 failed\n' && exit ;;
*--test\ cluster*--list) printf '%s: test\n' tutorial relay::a shop::a && exit "$LIST_STATUS" ;;
*--lib*--list) echo 'http::in_library: test' && exit ;;
*--list) printf '%s: test\n' unit client::http::a http::a tutorial relay::a shop::a && exit ;;
esac
echo "cargo $*."
[[ $* != *--doc ]] || exit "$DOC_STATUS"
printf '%b' "$SKIPS" >>"$TERCET_SKIPS"
exit "$STATUS"
END
chmod +x "$root"/bin/* "$root"/debug/*
export PATH="$root/bin:$PATH" NO_NEXTEST=0 BUILD_STATUS=0 LIST_STATUS=0 DOC_STATUS=0 SEED_STATUS=0 STATUS=0 SKIPS=''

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
    expect 0 '*0 tests were skipped' --strict --all
    SKIPS=$shared expect 0 '*1 test was skipped*Provide it.' --strict --all
    SKIPS=$mixed expect 0 '*2 tests were skipped*2  Go *Install Go.*1  SharedData *Provide it.' --all
    SKIPS=$mixed expect 1 '*does not allow*Go: a*Go: b*FAILED*' --strict
    SKIPS=$mixed STATUS=101 expect 101 '*2 tests were skipped*'
    SKIPS=$mixed STATUS=101 expect 101 '*does not allow*' --strict
    expect 0 '*--locked --workspace one two.*' one --strict two

    expect 0 '*one seed*--workspace --bins --test \* --lib -- --exact tutorial unit client::http::a http::in_library.*left out 2 slow and 1 heavy tests*--all*'
    expect 0 '*optimised.toml --bins --test \* -- --exact relay::a http::a.*left out the fast and 1 heavy tests*' --slow
    expect 0 '*optimised.toml --bins --test \* -- --exact shop::a.*' --heavy
    expect 0 '*one seed*--exact tutorial unit client::http::a http::in_library relay::a http::a shop::a.*' --all
    DOC_STATUS=7 expect 7 '*--exact*0 tests were skipped*'
    SEED_STATUS=1 expect 1 '*--exact*FAILED*'
    BUILD_STATUS=101 expect 101 '!(*--exact*)'
    LIST_STATUS=101 expect 101 '!(*--exact*|*tiers*)'
done
NO_NEXTEST=0
expect 0 'cargo nextest run --locked -p tercet.*' -p tercet
NO_NEXTEST=1 expect 4 '*no test matches no_such_test*' no_such_test
NO_NEXTEST=1 expect 4 '*no test matches ignored_test*--ignored*' ignored_test
NO_NEXTEST=1 expect 0 '*10 passed*' passing_test
expect 2 '*cannot go with*' --all one
expect 0 'cargo test*'
expect 0 'setup ran*setup failed*cargo nextest run*' --install
for wrong in 'heavy renamed::' 'heavy unit' 'heavy ' 'quick unit'; do
    echo "$wrong" >"$root/tests/tiers"
    expect 1 "*names no tier or no test: $wrong"
done
: >"$root/tests/tiers"
expect 4 '*no test is heavy*' --heavy
