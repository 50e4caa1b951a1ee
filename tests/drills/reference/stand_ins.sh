# shellcheck shell=bash
# What the commands of the guides need on a machine of hosts.py, which has no systemd, SSH or package manager.

# Starts a node with the environment of the packaged unit, and waits until it has told hosts.py that it is ready.
launch() {
    local file variables=()
    if is_running; then return; fi
    file=$(sed -n 's/^EnvironmentFile=-//p' /usr/share/quorate/quorate.service)
    if [ -e "$file" ]; then mapfile -t variables <"$file"; fi
    rm -f ~/exit-code ~/pid ~/ready
    (
        # shellcheck disable=SC2046 # The file has one variable in each word.
        setsid env -i PATH="$PATH" NOTIFY_SOCKET="$HOME/notify" $(cat ~/faults) "${variables[@]}" "$@" &
        echo $! >~/pid
        wait $!
        echo $? >~/exit-code
    ) </dev/null >/dev/null 2>>"$LOG" &
    until [ -s ~/pid ]; do sleep 0.02; done
    if [ -n "${NO_BLOCK:-}" ]; then return; fi
    until [ -e ~/ready ]; do is_running || return 1; sleep 0.05; done
}

is_running() { [ -s ~/pid ] && [ ! -s ~/exit-code ]; }

# Stops the node, which must exit with 0.
stop() {
    is_running || return 0
    kill "$(cat ~/pid)"
    while is_running; do sleep 0.05; done
    [ "$(cat ~/exit-code)" = 0 ]
}

systemctl() {
    case $1 in
    enable | start) launch quorate --config /etc/quorate/quorate.toml ;;
    disable | stop) stop ;;
    restart) stop && systemctl start ;;
    reload) quorate config --config /etc/quorate/quorate.toml && kill -HUP "$(cat ~/pid)" ;;
    *) return 1 ;;
    esac
}

systemd-run() { launch "${@:5}"; }
journalctl() { tail "${@:3}" "$LOG"; }
apt() { if is_running; then systemctl restart; fi; }
set_clock() { echo "$1" >~/next && mv ~/next ~/clock; }
chronyc() { set_clock +0; }
scp() { local to=${!#} && cp "${@:1:$#-1}" ~/"../../${to%:}/root"; }

# Exported variables last, as in a shell that stays open.
# shellcheck source=/dev/null
if [ -e ~/exported ]; then . ~/exported; fi
trap 'export -p | grep -E " (QUORATE|AWS)_" >~/exported.$$; mv ~/exported.$$ ~/exported' EXIT
