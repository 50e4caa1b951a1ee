#!/usr/bin/env bash
# What the build scripts in this folder share. Architectures have the names that `uname -m` prints.
set -euo pipefail
shopt -s inherit_errexit
umask 022
export LC_ALL=C
repository=$(cd "$(dirname "$0")/../.." && pwd)
script=$repository/src/deploy/${0##*/}
cargo_home=${CARGO_HOME:-$HOME/.cargo}
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$repository" log -1 --format=%ct 2>/dev/null || echo 0)}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

usage() { sed -n '/^# shellcheck /q; 2,$s/^# \?//p' "$script"; }
warn() { echo "${0##*/}: warning: $*" >&2; }
fail() { echo "${0##*/}: $*" >&2; exit 2; }

need() {
    local program missing=()
    for program in "$@"; do command -v "$program" >/dev/null || missing+=("$program"); done
    [ ${#missing[@]} = 0 ] || fail "these programs are needed, and are not in PATH: ${missing[*]}"
}

is_native() { [ "$1" = "$(uname -m)" ]; }
is_static() { [[ $(readelf --program-headers "$1") != *INTERP* ]]; }

architecture_of() {
    [[ -f $1 && -x $1 ]] || fail "$1 is not an executable file"
    case $(readelf --file-header "$1" 2>/dev/null) in
    *X86-64*) echo x86_64 ;;
    *AArch64*) echo aarch64 ;;
    *Machine:*) uname -m ;;
    *) fail "$1 is not a Linux binary" ;;
    esac
}

# Prints the name that Debian and OCI have for an architecture.
debian_architecture() {
    case $1 in
    x86_64) echo amd64 ;;
    aarch64) echo arm64 ;;
    *) dpkg --print-architecture ;;
    esac
}

# tool_for ARCHITECTURE TOOL: prints the name of gcc or strip for that architecture.
tool_for() {
    if is_native "$1"; then echo "$2"; else echo "$1-linux-gnu-$2"; fi
}

# run_binary FILE ARGUMENT...: uses qemu-user if the binary is for another architecture.
run_binary() {
    local architecture
    architecture=$(architecture_of "$1")
    if is_native "$architecture"; then "$@"; else "qemu-$architecture" "$@"; fi
}

version_of() { run_binary "$1" --version | cut -d ' ' -f 2; }

# need_rust_for ARCHITECTURE
need_rust_for() {
    local target=$1-unknown-linux-gnu
    need cargo rustc
    is_native "$1" || [ -d "$(rustc --print target-libdir --target "$target")" ] ||
        fail "Rust lacks the target $target; try: rustup target add $target"
    is_native "$1" || need "$(tool_for "$1" gcc)" "qemu-$1"
}

# compile_static ARCHITECTURE PROFILE: builds quorate, and prints the path of the binary.
compile_static() {
    local target=$1-unknown-linux-gnu compiler=${CC:-cc} folder=$2 flags
    [ "$folder" != dev ] || folder=debug
    # With --target, the flags don't apply to build scripts and macros, which can't be static.
    read -ra flags <<<"${RUSTFLAGS:-}"
    flags+=(-C target-feature=+crt-static --remap-path-prefix "$cargo_home=/cargo")
    if is_native "$1"; then
        target=$(rustc --print host-tuple)
    else
        compiler=$(tool_for "$1" gcc)
        flags+=(-C "linker=$compiler")
    fi
    mkdir -p "target/$target"
    "$compiler" -O2 -fPIC -c src/deploy/builtin_nss.c -o "target/$target/builtin_nss.o"
    # Cross toolchains lag behind, and the program needs less than the simulator.
    TARGET_CC=$compiler CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f'; echo "${flags[*]}") \
        cargo rustc --bin quorate --profile "$2" --locked --ignore-rust-version --target "$target" --target-dir target \
        -- -C link-arg="$PWD/target/$target/builtin_nss.o" >&2
    echo "$PWD/target/$target/$folder/quorate"
}

# install_program BINARY PREFIX ZSH_FOLDER: installs what the tarball and the Debian package have in the same places.
install_program() {
    local binary=$1 share=$2/share architecture
    architecture=$(architecture_of "$binary")
    install -D --strip --strip-program "$(tool_for "$architecture" strip)" "$binary" "$2/bin/quorate"
    mkdir -p "$2/libexec/quorate" "$share"/{doc/quorate,bash-completion/completions,fish/vendor_completions.d,zsh/"$3"}
    # This folder is not in PATH, so that the link neither replaces nor hides an installed Redis.
    ln -s ../../bin/quorate "$2/libexec/quorate/redis-server"
    run_binary "$binary" manual "$share/man/man1" >/dev/null
    run_binary "$binary" completions bash >"$share/bash-completion/completions/quorate"
    run_binary "$binary" completions fish >"$share/fish/vendor_completions.d/quorate.fish"
    run_binary "$binary" completions zsh >"$share/zsh/$3/_quorate"
    install -m 644 LICENSE-APACHE LICENSE-MIT "$share/doc/quorate"
    third_party_licences "$architecture" >"$share/doc/quorate/THIRD-PARTY-LICENSES"
    install -D -t "$share/quorate" src/deploy/backup-nightly
}

# Prints the licences of the crates and the C libraries that go into the binary for an architecture.
third_party_licences() {
    local name version file tree=(cargo tree --locked --package quorate --edges 'normal,build' --prefix none)
    is_native "$1" || tree+=(--target "$1-unknown-linux-gnu")
    "${tree[@]}" | grep -v ' (/' | cut -d ' ' -f 1,2 | sort -u | while read -r name version; do
        find "$cargo_home"/registry/src/*/"$name-${version#v}" -type f \
            \( -iname 'licen[cs]e*' -o -iname 'copying*' -o -iname 'notice*' \) | sort | while read -r file; do
            printf '\n==== %s\n\n' "${file#"$cargo_home"/registry/src/*/}"
            cat "$file"
        done
    done
    printf '\n==== The GNU C Library\n\n'
    echo "Static binaries contain it, under the GNU LGPL 2.1 or later. Its source is at https://sourceware.org/glibc."
    echo "To link quorate with another version, run src/deploy/build-static in the source of quorate."
    for file in /usr/share/doc/libc6/copyright /usr/share/common-licenses/LGPL-2.1 /usr/share/licenses/glibc/*; do
        [ ! -f "$file" ] || cat "$file"
    done
}

# pack FOLDER NAME...: prints a tar archive that does not depend on the user or on the time of the build.
pack() {
    tar --create --directory "$1" --format ustar --sort name --mtime "@$SOURCE_DATE_EPOCH" \
        --owner 0 --group 0 --numeric-owner "${@:2}"
}
