// This program prints the schema of all kinds that Kubernetes stores as protobuf. The script "generate" runs it.
//
// Messages, field numbers and types come from the crate k8s-pb. Protobuf descriptors do not say how a field looks in
// JSON, so its name there, and whether it is inlined or omitted, come from the tags of Kubernetes' Go structs.
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"log"
	"maps"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
)

// A folder is one version of one API group. The maps have names in lower case, because Rust writes CSINode as CsiNode.
type folder struct {
	apiVersion string
	rustBodies map[string]string
	goTypes    map[string]*ast.TypeSpec
}

var (
	rustComment = regexp.MustCompile(`(?m)^\s*//.*$`)
	rustStruct  = regexp.MustCompile(`pubstruct(\w+)\{(.*?)\}`)
	rustField   = regexp.MustCompile(`#\[prost\((.*?),tag="(\d+)"\)\].*?[<,]([\w:]+),?>`)
	rustType    = regexp.MustCompile(`^(?:btree_map="string,)?(\w+)`)
	goGroup     = regexp.MustCompile(`GroupName = "(.*)"`)

	// JSON does not show these messages as objects, so the decoder needs code for each. No kind has a Duration yet.
	// A test of the decoder fails when one does.
	special = map[string]string{
		"Time": "time", "MicroTime": "microtime", "Duration": "duration", "Quantity": "quantity",
		"IntOrString": "intorstring", "RawExtension": "json", "FieldsV1": "json", "ExtraValue": "strings",
	}

	crate, modules, version string
	folders                 = map[string]*folder{}
	messages                = map[string]string{}
)

func main() {
	if len(os.Args) != 4 {
		log.Fatal("run the script \"generate\" instead")
	}
	crate, modules, version = os.Args[1], os.Args[2], os.Args[3]
	for _, file := range must(filepath.Glob(crate + "/api/*/*/mod.rs")) {
		dir := must(filepath.Rel(crate, path.Dir(file)))
		for name, body := range load(dir).rustBodies {
			if strings.Contains(body, "::ObjectMeta") {
				describe(dir, name)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(messages)) {
		fmt.Print(name, "\n", messages[name])
	}
}

func load(dir string) *folder {
	if known := folders[dir]; known != nil {
		return known
	}
	loaded := &folder{rustBodies: map[string]string{}, goTypes: map[string]*ast.TypeSpec{}}
	rust := rustComment.ReplaceAllString(string(must(os.ReadFile(path.Join(crate, dir, "mod.rs")))), "")
	for _, found := range rustStruct.FindAllStringSubmatch(strings.Join(strings.Fields(rust), ""), -1) {
		loaded.rustBodies[strings.ToLower(found[1])] = found[2]
	}
	goDir := path.Join(modules, strings.Replace(dir, "/", "@"+version+"/", 1))
	group := goGroup.FindSubmatch(must(os.ReadFile(goDir + "/register.go")))[1]
	loaded.apiVersion = path.Join(string(group), path.Base(dir))
	for _, file := range must(filepath.Glob(goDir + "/*.go")) {
		ast.Inspect(must(parser.ParseFile(token.NewFileSet(), file, nil, 0)), func(node ast.Node) bool {
			if spec, ok := node.(*ast.TypeSpec); ok && spec.Name.IsExported() {
				loaded.goTypes[strings.ToLower(spec.Name.Name)] = spec
			}
			return true
		})
	}
	folders[dir] = loaded
	return loaded
}

// describe adds a message and all messages that it contains, and returns its name in the schema.
func describe(dir, rustName string) string {
	if name := special[rustName]; name != "" {
		return name
	}
	from := load(dir)
	spec, body := from.goTypes[strings.ToLower(rustName)], from.rustBodies[strings.ToLower(rustName)]
	fields := rustField.FindAllStringSubmatch(body, -1)
	if spec == nil || len(fields) != strings.Count(body, "#[prost") {
		log.Fatalf("%s: %s is missing in Go, or has a field of an unknown form", dir, rustName)
	}
	// Some alpha and beta types are defined as "type T v1.T".
	if original, ok := spec.Type.(*ast.SelectorExpr); ok {
		return describe(path.Join(dir, "..", fmt.Sprint(original.X)), original.Sel.Name)
	}
	name := from.apiVersion + "." + spec.Name.Name
	if _, known := messages[name]; known {
		return name
	}
	messages[name] = ""
	for _, field := range fields {
		attributes, number, target := field[1], field[2], field[3]
		kind := rustType.FindStringSubmatch(attributes)[1]
		if kind == "message" {
			target = path.Join(dir, strings.NewReplacer("super::", "../", "::", "/").Replace(target))
			kind = describe(path.Dir(target), path.Base(target))
		}
		shape := "one"
		if strings.Contains(attributes, "repeated") {
			shape = "list"
		} else if strings.Contains(attributes, "btree_map") {
			shape = "map"
		}
		jsonName, rule := inJSON(goField(spec, number), shape, attributes)
		messages[name] += fmt.Sprintf(" %s %s %s %s%s\n", number, jsonName, shape, kind, rule)
	}
	return name
}

func goField(spec *ast.TypeSpec, number string) *ast.Field {
	for _, field := range spec.Type.(*ast.StructType).Fields.List {
		if slices.Contains(tag(field, "protobuf"), number) {
			return field
		}
	}
	log.Fatalf("%s has no field %s in Go; do the two versions match?", spec.Name, number)
	return nil
}

// inJSON returns the name and the rule of a field, as Go's encoding/json treats it.
func inJSON(field *ast.Field, shape, attributes string) (name, rule string) {
	json := tag(field, "json")
	if name = json[0]; name == "" {
		if field.Names == nil {
			return "-", " inline"
		}
		name = field.Names[0].Name
	}
	_, isPointer := field.Type.(*ast.StarExpr)
	canBeNil := isPointer || shape != "one"
	omitsZero := slices.Contains(json, "omitzero")
	omits := omitsZero || slices.Contains(json, "omitempty")
	switch {
	case canBeNil && !omits:
		return name, " null"
	case !canBeNil && (omitsZero || omits && !strings.HasPrefix(attributes, "message")):
		return name, " omit"
	}
	return name, ""
}

func tag(field *ast.Field, key string) []string {
	return strings.Split(reflect.StructTag(strings.Trim(field.Tag.Value, "`")).Get(key), ",")
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
