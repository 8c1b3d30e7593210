# shellcheck shell=bash
# Starts the nodes that the examples of the manual use. In bash, from the root of a clone:
#
#   source examples/tutorial.sh          the nodes `one` and `two`, with the APIs $N and $M, and a token in $AUTH
#   source examples/tutorial.sh fleet    also the trucks of the fleet tutorial, with $T7 and $T8
#
# It pastes the commands of the tutorials for you, so it moves to a temporary folder. Nodes that already run in this shell stay as they
# are. The nodes stop when the shell exits.

# Prints the blocks of `sh` of a guide, or only the first $2 of them.
tutorial_commands() {
    awk -v most="${2:-0}" '
        /^```/ { inside = $0 == "```sh" && (!most || ++count <= most); next }
        inside && !/^source examples/' "$REPO/docs/guides/$1.md"
}

tutorial_runs() {
    local process
    for process; do kill -0 "$process" 2>/dev/null || return; done
}

tutorial_stop() {
    local process
    for process in $(jobs -rp); do
        case $process in "${ONE:-}" | "${TWO:-}" | "${TRUCK7:-}" | "${TRUCK8:-}")
            kill "$process"
            wait "$process" || true
            ;;
        esac
    done
    unset ONE TWO TRUCK7 TRUCK8
}

tutorial_start() {
    # Hubs that know stopped trucks would give other answers than the printed ones.
    if [ "$1" = fleet ] && [ -n "${TRUCK7:-}" ] && ! tutorial_runs "$TRUCK7" "${TRUCK8:-}"; then tutorial_stop; fi
    if ! tutorial_runs "${ONE:-}" "${TWO:-}"; then
        tutorial_stop
        cd "${REPO:=$PWD}" || return
        if ! command -v peat-mesh-node >/dev/null; then
            echo "peat-mesh-node is not in PATH: install it as in docs/guides/two-nodes.md" >&2
            return 1
        fi
        if curl -s -o /dev/null --max-time 5 http://localhost:8081 || curl -s -o /dev/null --max-time 5 http://localhost:8082; then
            echo "another program listens on port 8081 or 8082, and the examples would write to it: stop it first" >&2
            return 1
        fi
        trap tutorial_stop EXIT
        eval "$(tutorial_commands two-nodes 1)" || return
        tutorial_runs "$ONE" "$TWO" || return
    fi
    if [ "$1" = fleet ] && [ -z "${TRUCK7:-}" ]; then
        if ! { eval "$(tutorial_commands fleet)" &>fleet.log && tutorial_runs "$TRUCK7" "$TRUCK8"; }; then
            echo "the trucks have not started: see the logs in $PWD" >&2
            return 1
        fi
        echo "the trucks are ready"
    fi
}

tutorial_start "${1:-}"
