// Command fields records how Kubernetes objects are stored in etcd: the fields of each kind, with number, type and
// JSON name. It reads them from the struct tags of the published Go types.
//
//	go run ./fields ../../src/balsad/balsadm/k8s/fields.json.gz
//
// The output format is described in src/balsad/balsadm/k8s/fields.py, which reads it.
package main

import (
	"compress/gzip"
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"sort"
	"strings"

	"balsad/tools/kubernetes/scheme"
)

// Types with a custom JSON encoding; each has its own decoder in src/balsad/balsadm/k8s/values.py.
var byHand = map[string]string{
	"k8s.io/apimachinery/pkg/apis/meta/v1.Time":       "time",
	"k8s.io/apimachinery/pkg/apis/meta/v1.MicroTime":  "microtime",
	"k8s.io/apimachinery/pkg/apis/meta/v1.Duration":   "duration",
	"k8s.io/apimachinery/pkg/apis/meta/v1.FieldsV1":   "json",
	"k8s.io/apimachinery/pkg/runtime.RawExtension":    "json",
	"k8s.io/apimachinery/pkg/api/resource.Quantity":   "quantity",
	"k8s.io/apimachinery/pkg/util/intstr.IntOrString": "int-or-string",
	"JSON":                         "json",
	"JSONSchemaPropsOrBool":        "schema-or-bool",
	"JSONSchemaPropsOrArray":       "schema-or-list",
	"JSONSchemaPropsOrStringArray": "schema-or-strings",
}

type table struct {
	Kinds map[string]int `json:"kinds"`
	Types [][]any        `json:"types"`
	known map[reflect.Type]int
}

func main() {
	made := table{Kinds: map[string]int{}, known: map[reflect.Type]int{}}
	kinds := scheme.New().AllKnownTypes()
	names := map[string]reflect.Type{}
	for kind, goType := range kinds {
		_, isObject := goType.FieldByName("ObjectMeta")
		if isObject && kind.Version != "__internal" {
			names[strings.TrimPrefix(kind.Group+"/"+kind.Version, "/")+" "+kind.Kind] = goType
		}
	}
	sorted := make([]string, 0, len(names))
	for name := range names {
		sorted = append(sorted, name)
	}
	sort.Strings(sorted)
	for _, name := range sorted {
		made.Kinds[name] = made.message(names[name])
	}
	if err := made.write(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	fmt.Printf("%d kinds, %d messages\n", len(made.Kinds), len(made.Types))
}

// message returns the index of a struct in the table, and adds it if it is new.
func (t *table) message(goType reflect.Type) int {
	if at, ok := t.known[goType]; ok {
		return at
	}
	at := len(t.Types)
	t.known[goType] = at
	t.Types = append(t.Types, nil)
	fields := []any{}
	for i := range goType.NumField() {
		field := goType.Field(i)
		proto := strings.Split(field.Tag.Get("protobuf"), ",")
		if len(proto) < 2 {
			continue
		}
		var number int
		fmt.Sscan(proto[1], &number)
		tag, isTagged := field.Tag.Lookup("json")
		name, options, _ := strings.Cut(tag, ",")
		if !isTagged {
			name = field.Name
		}
		left := ""
		if strings.Contains(options, "omitempty") {
			left = "empty"
		}
		if strings.Contains(options, "omitzero") {
			left = "zero"
		}
		fields = append(fields, []any{number, name, t.shape(field.Type), left})
	}
	t.Types[at] = fields
	return at
}

// shape describes the type of a field.
func (t *table) shape(goType reflect.Type) string {
	name := goType.PkgPath() + "." + goType.Name()
	if strings.HasPrefix(goType.PkgPath(), "k8s.io/apiextensions-apiserver/") {
		name = goType.Name()
	}
	if hand, ok := byHand[name]; ok {
		if strings.HasPrefix(hand, "schema") {
			return fmt.Sprintf("!%s %d", hand, t.message(goType))
		}
		return "!" + hand
	}
	_, isMessage := goType.MethodByName("Marshal")
	switch goType.Kind() {
	case reflect.Pointer:
		return "*" + t.shape(goType.Elem())
	case reflect.Struct:
		if _, own := reflect.PointerTo(goType).MethodByName("MarshalJSON"); own {
			panic("JSON made by hand: " + name)
		}
		return fmt.Sprintf("m%d", t.message(goType))
	case reflect.Map:
		return "{" + t.shape(goType.Elem())
	case reflect.Slice:
		if goType.Elem().Kind() == reflect.Uint8 {
			return "y"
		}
		if isMessage {
			return "w" + t.shape(goType.Elem())
		}
		return "[" + t.shape(goType.Elem())
	case reflect.String:
		return "s"
	case reflect.Bool:
		return "b"
	case reflect.Int, reflect.Int32, reflect.Int64:
		return "i"
	case reflect.Float64:
		return "d"
	}
	panic("no shape for " + name + " " + goType.Kind().String())
}

func (t *table) write(path string) error {
	text, err := json.Marshal(t)
	if err != nil {
		return err
	}
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	packed, _ := gzip.NewWriterLevel(file, gzip.BestCompression)
	if _, err := packed.Write(text); err != nil {
		return err
	}
	if err := packed.Close(); err != nil {
		return err
	}
	return file.Close()
}
