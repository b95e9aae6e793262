"""Rules that call the machine's compiler. Bazel's own rules for C need downloads."""

_ENV = {"PATH": "/usr/bin:/bin"}

def _program(ctx):
    objects = []
    for source in ctx.files.srcs:
        compiled = ctx.actions.declare_file("%s.objects/%s.o" % (ctx.label.name, source.basename))
        objects.append(compiled)
        ctx.actions.run(
            executable = "/usr/bin/cc",
            arguments = ["-O2", "-Iinclude", "-c", source.path, "-o", compiled.path],
            inputs = [source] + ctx.files.hdrs,
            outputs = [compiled],
            env = _ENV,
            mnemonic = "Compile",
        )
    linked = ctx.actions.declare_file(ctx.label.name)
    ctx.actions.run(
        executable = "/usr/bin/cc",
        arguments = ["-o", linked.path] + [compiled.path for compiled in objects],
        inputs = objects,
        outputs = [linked],
        env = _ENV,
        mnemonic = "Link",
    )
    return [DefaultInfo(executable = linked)]

def _report(ctx):
    tree = ctx.actions.declare_directory(ctx.label.name)
    ctx.actions.run_shell(
        command = 'mkdir -p "$2/a b/c" && "$1" >"$2/a b/c/sum" && cp "$1" "$2" && : >"$2/empty"',
        arguments = [ctx.file.program.path, tree.path],
        inputs = [ctx.file.program],
        outputs = [tree],
        env = _ENV,
    )
    return [DefaultInfo(files = depset([tree]))]

_SOURCES = {"srcs": attr.label_list(allow_files = True), "hdrs": attr.label_list(allow_files = True)}

c_program = rule(_program, attrs = _SOURCES, executable = True)

# The default group of Bazel 9 resolves toolchains, which need downloads.
c_test = rule(_program, attrs = _SOURCES, test = True, exec_groups = {"test": exec_group()})
report = rule(_report, attrs = {"program": attr.label(allow_single_file = True)})
