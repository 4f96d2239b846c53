#!/bin/sh
# Makes this machine a device: `sh provision.sh INVITE_FILE [OPTIONS OF majula join]`. Each step may be repeated after a failure.
set -eu
invite=$1
shift
[ -e "$invite" ] || exit 0 # an earlier boot has done it

majula join --single --metered --token "file:$invite" "$@"
majula config apply --yes --set 'mesh.remote_policy=[
  {nodes: [vps], allow: ["call:*", "observe:*", "register:@store.readings.append"]},
  {nodes: ["*"], allow: [], deny: ["*:*"]}]'
majula store create outbox --local --forward readings --max-bytes 50MB
rm "$invite"
