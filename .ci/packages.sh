# shellcheck shell=bash
# Installs Debian packages for the scripts that source this file.

# install_packages PACKAGE...
install_packages() {
    command -v apt-get >/dev/null || { echo "install these packages, then run again: $*" >&2; return 1; }
    local apt=(env DEBIAN_FRONTEND=noninteractive apt-get -qq)
    [ "$EUID" -eq 0 ] || apt=(sudo "${apt[@]}")
    local cache=${TEST_CACHE:-$HOME/.cache/milena}
    mkdir -p "$cache"
    # Checks in other lanes install too; see `installing` in tests/rig/packages.py.
    apt=(flock "$cache/install.lock" "${apt[@]}")
    echo "installing $*"
    "${apt[@]}" update && "${apt[@]}" install -y --no-install-recommends "$@" >/dev/null
}

# require COMMAND PACKAGE...: installs the packages if the command is missing.
require() {
    command -v "$1" >/dev/null || install_packages "${@:2}"
}
