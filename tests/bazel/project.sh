# shellcheck shell=bash
# Writes a C project of $FILES files, enters it, and defines `bazel` as $BAZEL without a network. Source this file.
work=$PWD
mkdir -p project/{include,src} registry
cp "$(dirname "${BASH_SOURCE[0]}")/defs.bzl" project
cd project || exit

printf '#include <%s.h>\n' stdio stdlib string >include/parts.h
for number in $(seq "$FILES"); do
  echo "unsigned part$number(unsigned);" >>include/parts.h
  {
    echo '#include "parts.h"'
    for step in {1..10}; do
      echo "unsigned step${number}_$step(unsigned sum) {
  char text[40];
  for (unsigned i = 0; i < sum % 7 + $step; i++) {
    snprintf(text, sizeof text, \"%u\", sum + i * $number);
    for (char *at = text; *at; at++) sum = sum * 31 + *at;
  }
  return sum;
}"
    done
    echo "unsigned part$number(unsigned sum) { return step${number}_1(sum) + step${number}_10(sum); }"
  } >"src/part$number.c"
done
cat >main.c <<END
#include "parts.h"
int main(void) { unsigned sum = 0; $(seq -f 'sum = part%g(sum);' "$FILES") printf("%u\n", sum); }
END
printf '#include "parts.h"\nint main(int count, char **all) { puts("checked"); return !part1(1) || count > 1; }\n' >test.c
echo '#error this file is broken' >broken.c
cat >BUILD <<'END'
load(":defs.bzl", "c_program", "c_test", "report")
platform(name = "machine")
c_program(name = "app", srcs = ["main.c"] + glob(["src/*.c"]), hdrs = ["include/parts.h"])
c_program(name = "broken", srcs = ["broken.c"], tags = ["manual"])
c_test(name = "test", srcs = ["test.c", "src/part1.c"], hdrs = ["include/parts.h"])
report(name = "report", program = ":app")
END

cat >"$work/offline.bazelrc" <<END
# Only the helpers that the package has unpacked find their libraries.
startup --install_base=$(realpath "${BAZEL%/bin/*}"/share/bazel/install/*/)
startup --output_user_root=$work/bazel --max_idle_secs=120 --host_jvm_args=-XX:TieredStopAtLevel=1
common --repository_disable_download --registry=file://$work/registry --color=no --curses=no
build --host_platform=//:machine --platforms=//:machine --incompatible_strict_action_env
END
if [[ $BAZEL == *bazel-7* ]]; then
  touch WORKSPACE
  echo 'common --noenable_bzlmod' >>"$work/offline.bazelrc"
else
  for module in rules_{license,java,cc,python,shell} buildozer platforms zlib protobuf apple_support; do
    mkdir "$work/$module"
    echo "module(name = '$module')" >"$work/$module/MODULE.bazel"
    echo "local_path_override(module_name = '$module', path = '$work/$module')" >>MODULE.bazel
  done
  # Bazel's own tools for tests name these.
  mkdir "$work"/{rules_shell/shell,platforms/os}
  touch "$work/rules_shell/shell/BUILD"
  echo 'def sh_binary(name, srcs, **rest): native.filegroup(name = name, srcs = srcs)' >"$work/rules_shell/shell/sh_binary.bzl"
  printf '%s\n' 'package(default_visibility = ["//visibility:public"])' 'constraint_setting(name = "os")' \
    '[constraint_value(name = name, constraint_setting = ":os") for name in ["linux", "windows"]]' >"$work/platforms/os/BUILD"
  echo 'common --incompatible_autoload_externally=' >>"$work/offline.bazelrc"
fi

bazel() {
  JAVA_HOME=${BAZEL%/bin/*}/lib/jvm "$BAZEL" --nosystem_rc --nohome_rc --bazelrc="$work/offline.bazelrc" "$@"
}
# Bazel leaves a server, and directories without the right to write.
end_bazel() {
  bazel shutdown
  chmod -R u+w "$work/bazel"
}
trap end_bazel EXIT
