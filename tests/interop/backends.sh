# Makes the project of the case $1, and runs it with $grey and with $uv, before and after edits.
set -euo pipefail
export UV_SYSTEM_CERTS=1
mkdir -p "$1/project/src/app"
cd "$1/project"

# project BACKEND REQUIREMENTS VERSION [LINE...]
project() {
    printf '%s\n' "build-system = { build-backend = '$1', requires = [$2] }" "${@:4}" "[project]" "name = 'app'" "$3" \
        "description = 'A test'" "scripts.app = 'app.cli:main'" "entry-points.pytest11.app = 'app.cli'" > pyproject.toml
}
fixed="version = '1.0'" dynamic="dynamic = ['version']"
echo '__version__ = "3.1"' > src/app/__init__.py
cat > src/app/cli.py <<'END'
from importlib import import_module, metadata, util

def main() -> None:
    print("first", metadata.version("app"), [one.load().__name__ for one in metadata.entry_points(group="pytest11")])
    for module, name in ("app._fast", "VALUE"), ("app._version", "version"):
        print(util.find_spec(module) and getattr(import_module(module), name))
END
echo 41 > src/app/value.def
cat > fast.c <<'END'
#include <Python.h>
static struct PyModuleDef definition = {PyModuleDef_HEAD_INIT, "_fast"};
PyMODINIT_FUNC PyInit__fast(void) {
    PyObject *module = PyModule_Create(&definition);
    PyModule_AddIntConstant(module, "VALUE",
#include "src/app/value.def"
    + 0);
    return module;
}
END

case $1 in
setuptools)
    # A flat layout gets an import hook instead of a path, and only setup.py knows these dependencies.
    mv src/app app && rmdir src && echo iniconfig > needed
    project setuptools.build_meta "'setuptools'" "dynamic = ['version', 'dependencies']"
    echo "import setuptools; exec(open('app/__init__.py').read())
setuptools.setup(version=__version__, install_requires=open('needed').read())" > setup.py
    echo 'import iniconfig' >> app/cli.py ;;
hatchling) project hatchling.build "'hatchling'" "$dynamic" "tool.hatch.version.path = 'src/app/__init__.py'" ;;
flit) project flit_core.buildapi "'flit_core'" "$dynamic" ;;
poetry) project poetry.core.masonry.api "'poetry-core'" "$fixed" ;;
setuptools-scm)
    project setuptools.build_meta "'setuptools', 'setuptools-scm'" "$dynamic" \
        "tool.setuptools_scm.version_file = 'src/app/_version.py'" ;;
hatch-vcs)
    project hatchling.build "'hatchling', 'hatch-vcs'" "$dynamic" "tool.hatch.version.source = 'vcs'" \
        "tool.hatch.build.hooks.vcs.version-file = 'src/app/_version.py'" ;;
dunamai)
    project hatchling.build "'hatchling', 'uv-dynamic-versioning'" "$dynamic" \
        "tool.hatch.version.source = 'uv-dynamic-versioning'" ;;
pdm) project pdm.backend "'pdm-backend'" "$dynamic" "tool.pdm.version.source = 'scm'" ;;
extension)
    project setuptools.build_meta "'setuptools'" "$fixed"
    echo "from setuptools import *; setup(ext_modules=[Extension('app._fast', ['fast.c'])])" > setup.py ;;
cython)
    project setuptools.build_meta "'setuptools', 'cython'" "$fixed"
    echo 'VALUE = 41' > src/app/_fast.pyx
    echo "import setuptools, Cython.Build as c; setuptools.setup(ext_modules=c.cythonize('src/app/*.pyx'))" > setup.py ;;
scikit-build)
    project scikit_build_core.build "'scikit-build-core'" "$fixed"
    printf '%s\n' 'cmake_minimum_required(VERSION 3.18)' 'project(app C)' \
        'find_package(Python COMPONENTS Interpreter Development.Module REQUIRED)' \
        'python_add_library(_fast MODULE fast.c WITH_SOABI)' 'install(TARGETS _fast DESTINATION app)' > CMakeLists.txt ;;
meson)
    project mesonpy "'meson-python'" "$fixed"
    printf '%s\n' "project('app', 'c')" "python = import('python').find_installation(pure: false)" \
        "python.extension_module('_fast', 'fast.c', install: true, subdir: 'app')" \
        "python.install_sources('src/app/__init__.py', 'src/app/cli.py', subdir: 'app')" > meson.build
    # Its editable install calls a ninja that uv has deleted by then.
    plain=--no-editable ;;
*) exit 2 ;;
esac

commit() { git add . && git -c user.name=a -c user.email=a@example.org commit -qm change; }
compare() {
    cp -a . "../$1"
    expected=$(cd "../$1" && "$uv" run -q ${plain:-} app)
    echo "$expected"
    "$grey" run app | diff - <(echo "$expected")
}
printf '%s\n' '*.egg-info' __pycache__ _version.py > .gitignore
git init -q && commit && "$uv" lock -q && "$grey" init && commit && git tag v1.2.0
compare first

sed -i s/first/second/ $(git ls-files '*/cli.py')
"$grey" run app 2> ../errors | grep second
if [[ $1 != meson ]] && grep 'built the environment' ../errors; then exit 1; fi

# The stale products of a build on this machine travel with the project.
find ../first -path '*/src/app/_fast.*' -exec cp {} src/app \;
sed -i 's/41/42/; s/3\.1/3.2/' $(git ls-files '*.def' '*.pyx' '*/__init__.py')
commit
compare second
