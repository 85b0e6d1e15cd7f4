#!/bin/sh
# A configuration from Git to a fleet. Works in any CI; github.yml and gitlab.yml beside it show two.
#
#   gateway.sh check DIR [FLAG...]      on a pull request: fails if DIR is invalid, and prints what would change
#   gateway.sh publish DIR [FLAG...]    after the merge: publishes, waits, and leaves no node on a version that failed
#   gateway.sh promote DIR --from FLEET [FLAG...]
#                                       after that: does the same with this commit, as the other fleet serves it
#
# The flags go to `config check`, `publish` or `promote`, for example --strict. Removed endpoints and other intended changes are
# declared in DIR/expect, where the review sees them; `check` prints the lines.
#
# `publish` exits with 5 for a commit that is older than the last published one, unless a FLAG is --allow-older-commit.
# `promote` does so for a commit that a later one has replaced.
#
# KRAKEND_CM_SERVER names the managers, and FLEET the fleet. The job signs in with its own identity; where the CI has none, set
# KRAKEND_CM_TOKEN to a token with the grant check or publish.
set -eu
what=${1:?check, publish or promote} dir=${2:?the directory with the configuration}
shift 2
fleet=${FLEET:-default}

client=$(command -v krakendctl || echo krakend-cluster-manager)
cm() { "$client" "$@" --fleet "$fleet"; }

# The commit that was published last may be newer than this job's checkout, and a CI's clone lacks the history between them.
fetch_history() {
    git -C "$dir" remote get-url origin >/dev/null 2>&1 || return 0
    depth=
    if [ "$(git -C "$dir" rev-parse --is-shallow-repository)" = true ]; then depth=--unshallow; fi
    GIT_TERMINAL_PROMPT=0 git -C "$dir" fetch --quiet ${depth:+"$depth"} origin '+refs/heads/*:refs/remotes/origin/*'
}

case $what in
check)
    cm config check "$dir" "$@"
    cm config diff --file "$dir" "$@"
    ;;
publish)
    message=$(git -C "$dir" log -1 --format='%h %<(180,trunc)%s' 2>/dev/null | sed 's/ *$//')
    if commit=$(git -C "$dir" rev-parse --verify --quiet HEAD 2>/dev/null); then
        fetch_history || echo "warning: could not fetch the repository's history" >&2
        set -- --commit "$commit" "$@"
    else
        echo "warning: $dir is not in a Git repository, so an older commit cannot be refused" >&2
    fi
    # Without a terminal nothing is asked.
    cm config publish "$dir" --message "$message" --wait --timeout "${TIMEOUT:-3h}" --abort-on-failure "$@" </dev/null
    ;;
promote)
    commit=$(git -C "$dir" rev-parse HEAD)
    cm config promote --commit "$commit" --expect-from "$dir" --wait --timeout "${TIMEOUT:-3h}" --abort-on-failure "$@" </dev/null
    ;;
*)
    echo "usage: $0 check|publish|promote DIR [FLAG...]" >&2
    exit 2
    ;;
esac
