#!/bin/bash
# Usage: machines.sh DIR NODE. Creates the machines of docs/operators/production.md, and runs DIR/guide.sh on the admin host with
# the files of DIR/release. NODE is the Node.js executable.
# It must be process 1 of new PID and mount namespaces, so that no process or mount outlives it.
set -eu
[ $$ = 1 ]
export MACHINES=$1/machines
ADMIN=10.0.0.10
mkdir "$MACHINES"
mount -t tmpfs -o mode=755 machines "$MACHINES"
trap '[ $? = 0 ] || tail -n 15 "$MACHINES"/*/run/*.log >&2' EXIT
export -p > "$MACHINES/environment"
# Node.js and the checkout may be in a directory that the machines replace, such as /root.
cp -r "$(dirname "$0")/stand-ins" "$MACHINES/bin"
# Some builds of Node.js load shared libraries from ../lib, so the executable alone is not enough.
prefix=$(dirname "$(dirname "$2")")
mkdir "$MACHINES/nodejs"
mount --bind -o ro "$prefix" "$MACHINES/nodejs"
ln -s "$MACHINES/nodejs/${2#"$prefix"}" "$MACHINES/bin/node"

create() {
  local root=$MACHINES/$1
  mkdir -p "$root"/{root,run,usr/local,{etc,var}/{upper,work}}
  chmod 700 "$root/root"
  # Apart from /usr and a copy of /etc and /var, the machine is empty.
  unshare --net --mount bash -ec '
    for dir in etc var; do mount -t overlay -o "lowerdir=/$dir,upperdir=$0/$dir/upper,workdir=$0/$dir/work" $dir /$dir; done
    for dir in root run usr/local; do mount --bind "$0/$dir" /$dir; done
    ip link set lo up
    echo $$ > "$0/pid"
    exec sleep infinity' "$root" &
  until [ -s "$root/pid" ]; do kill -0 $! && sleep 0.01 || exit; done
}
on() { "$MACHINES/bin/ssh" "root@$1" "$2"; }

create $ADMIN
on $ADMIN "ip link add lan type bridge && ip address add $ADMIN/24 dev lan && ip link set lan up"
# The fourth host is added to the cluster after the guide.
for i in 1 2 3 4; do
  create 10.0.0.$i
  on $ADMIN "ip link add to$i type veth peer name eth0 netns $(cat "$MACHINES/10.0.0.$i/pid") && ip link set to$i master lan up"
  on 10.0.0.$i "ip address add 10.0.0.$i/24 dev eth0 && ip link set eth0 up"
done
cp -r "$1/release" "$MACHINES/$ADMIN/root/quorate"
cp "$1/guide.sh" "$MACHINES/"
on $ADMIN "timeout 500 bash -eo pipefail $MACHINES/guide.sh"
