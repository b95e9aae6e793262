package grey

import (
	"flag"
	"fmt"
	"go/ast"
	"go/build"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

var recordNames = flag.String("record-names", "", "write the exported names to this file, for a release")

// checked returns the types of the package in a directory, without its tests.
func checked(t *testing.T, directory string) *types.Package {
	t.Helper()
	listed, err := build.ImportDir(directory, 0)
	if err != nil {
		t.Fatal(err)
	}
	positions := token.NewFileSet()
	var files []*ast.File
	for _, name := range listed.GoFiles {
		file, err := parser.ParseFile(positions, filepath.Join(directory, name), nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}
	checker := types.Config{Importer: importer.Default()}
	found, err := checker.Check(listed.Name, positions, files, nil)
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// typeText leaves out the names of parameters, because callers do not depend on them.
func typeText(of types.Type) string {
	signature, isFunction := of.(*types.Signature)
	if !isFunction {
		return types.TypeString(of, (*types.Package).Name)
	}
	list := func(variables *types.Tuple) string {
		var texts []string
		for number := 0; number < variables.Len(); number++ {
			texts = append(texts, typeText(variables.At(number).Type()))
		}
		return "(" + strings.Join(texts, ", ") + ")"
	}
	text := "func"
	for number := 0; number < signature.TypeParams().Len(); number++ {
		parameter := signature.TypeParams().At(number)
		text += fmt.Sprintf("[%s %s]", parameter, parameter.Constraint())
	}
	text += list(signature.Params()) + " " + list(signature.Results())
	if signature.Variadic() {
		text += " variadic"
	}
	return text
}

// factsOfType has a line for each field and method. An interface has one line, so that it gets no further method.
func factsOfType(name string, declared types.Type) []string {
	var facts []string
	if fields, isStruct := declared.Underlying().(*types.Struct); isStruct {
		facts = append(facts, "type "+name+" struct")
		for number := 0; number < fields.NumFields(); number++ {
			if field := fields.Field(number); field.Exported() {
				kind := "field"
				if field.Embedded() {
					kind = "embedded"
				}
				line := fmt.Sprint(kind, " ", name, ".", field.Name(), " ", typeText(field.Type()), " ", fields.Tag(number))
				facts = append(facts, strings.TrimSpace(line))
			}
		}
	} else {
		facts = append(facts, "type "+name+" "+typeText(declared.Underlying()))
	}
	if types.Comparable(declared) {
		facts = append(facts, "comparable "+name)
	}
	for _, receiver := range []types.Type{declared, types.NewPointer(declared)} {
		methods := types.NewMethodSet(receiver)
		for number := 0; number < methods.Len(); number++ {
			if method := methods.At(number).Obj(); method.Exported() {
				facts = append(facts, fmt.Sprintf("method (%s).%s %s", typeText(receiver), method.Name(), typeText(method.Type())))
			}
		}
	}
	return facts
}

// factsOf has a line for each thing that programs can rely on.
func factsOf(exporter *types.Package) []string {
	var facts []string
	for _, short := range exporter.Scope().Names() {
		object, name := exporter.Scope().Lookup(short), exporter.Name()+"."+short
		if !object.Exported() {
			continue
		}
		switch object := object.(type) {
		case *types.TypeName:
			facts = append(facts, factsOfType(name, object.Type())...)
		case *types.Const:
			facts = append(facts, fmt.Sprintf("const %s %s = %s", name, typeText(object.Type()), object.Val().ExactString()))
		case *types.Var:
			facts = append(facts, "var "+name+" "+typeText(object.Type()))
		default:
			facts = append(facts, "func "+name+strings.TrimPrefix(typeText(object.Type()), "func"))
		}
	}
	return facts
}

func TestPackagesKeepTheNamesAndTypesOfTheLastRelease(t *testing.T) {
	present := append(factsOf(checked(t, ".")), factsOf(checked(t, "proof"))...)
	if *recordNames != "" {
		if err := os.WriteFile(*recordNames, []byte(strings.Join(present, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile("../../tests/compat/interfaces/go.txt")
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range strings.Split(strings.TrimSpace(string(text)), "\n") {
		if !slices.Contains(present, line) {
			t.Errorf("the last release had `%s`", line)
		}
	}
}
