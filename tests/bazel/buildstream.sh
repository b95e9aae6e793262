# shellcheck shell=bash
# BuildStream builds an element on $SERVER, in a root file system that has only a shell. Source this file.
grey tenant create team
grey token create team --role submitter --tenant team >token
remote="{url: '$SERVER', instance-name: main, auth: {server-cert: $PWD/s1/ca.pem, access-token: $PWD/token}}"
cat >buildstream.conf <<END
cachedir: $PWD/cache
logdir: $PWD/logs
sourcedir: $PWD/sources
cache: {reserved-disk-space: 100M}
remote-execution: {execution-service: $remote, storage-service: $remote, action-cache-service: $remote}
END
bst() { python3 -c 'from buildstream._frontend import cli; cli()' --config ../buildstream.conf --no-interactive "$@"; }

mkdir -p project/base project/src
cd project || exit
for file in /bin/sh $(ldd /bin/sh | grep -o '/[^ ]*'); do cp -L --parents "$file" base; done
ln -s /bin/sh base/bin/other
echo hello >src/word
echo '{name: trial, min-version: 2.0}' >project.conf
echo '{kind: import, sources: [{kind: local, path: base}]}' >base.bst
cat >hello.bst <<'END'
kind: manual
build-depends: [base.bst]
sources: [{kind: local, path: src}]
config:
  install-commands:
  - test ! -e /etc/passwd && test ! -w /bin
  - read word <word; other -c "echo $word from $PWD" >%{install-root}/greeting
END
bst build hello.bst
bst artifact checkout hello.bst --directory out
grep -x 'hello from /buildstream/trial/hello.bst' out/greeting
bst artifact delete hello.bst
bst build hello.bst
grey tenant cache team | grep '50 %'
