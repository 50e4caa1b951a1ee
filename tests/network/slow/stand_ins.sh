# What the commands of the handbook need, on a machine that has only a folder of its own.

# Starts a node whose clock is off by what the file `clock` says, and waits as for Type=notify.
launch() {
    : >printed
    LD_PRELOAD=$(echo /usr/lib/*/faketime/libfaketimeMT.so.1) DONT_FAKE_MONOTONIC=1 \
        FAKETIME_TIMESTAMP_FILE=clock FAKETIME_CACHE_DURATION=1 "$@" >printed 2>>log &
    echo $! >pid
    until grep -q '^try ' printed; do is_running || return 1; sleep 0.02; done
}

# Nobody reaps orphans here, and a zombie's other threads may still hold its files.
is_running() { grep -qsv ') Z ' /proc/"$(cat pid)"/task/*/stat; }

end() {
    kill "-$1" "$(cat pid)"
    while is_running; do sleep 0.02; done
}

systemctl() {
    case $1 in
    enable | start) launch quorate --config /etc/quorate/quorate.toml ;;
    disable | stop) end TERM ;;
    restart) end TERM && systemctl start ;;
    reload) quorate config --config /etc/quorate/quorate.toml && kill -HUP "$(cat pid)" ;;
    *) return 1 ;;
    esac
}

systemd-run() { launch "${@:5}"; }
journalctl() { tail "${@:3}" log; }
apt() { systemctl restart; }
set_clock() { echo "$1" >next && mv next clock; }
chronyc() { set_clock +0; }
chown() { test -e "$3"; }
install() { if [ "$1" = -g ]; then shift 2; fi && command install "$@"; }
scp() { local to=${!#} && cp "${@:1:$#-1}" "../${to%:}"; }

# Exported variables last, as in a shell that stays open.
if [ -e exported ]; then . ./exported; fi
trap 'export -p | grep QUORATE_ >exported' EXIT
