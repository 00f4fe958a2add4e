// Command objects generates test data: each object of a YAML file as Kubernetes stores it in etcd, with the YAML that
// kubectl prints for it.
//
//	go run ./objects objects/objects.yaml ../../tests/kit/balsadm/objects.json
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"strings"

	"balsad/tools/kubernetes/scheme"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"sigs.k8s.io/yaml"
)

type stored struct {
	Kind  string `json:"kind"`
	Value []byte `json:"value"`
	YAML  string `json:"yaml"`
	// Free is the value of the same object without finalizers.
	Free []byte `json:"free,omitempty"`
}

func main() {
	text, err := os.ReadFile(os.Args[1])
	if err != nil {
		panic(err)
	}
	known := scheme.New()
	codecs := serializer.NewCodecFactory(known)
	var lines []string
	for _, document := range strings.Split(string(text), "\n---\n") {
		made, err := encode(known, codecs.UniversalDeserializer(), []byte(document))
		if err != nil {
			panic(fmt.Sprintf("%v in\n%s", err, document))
		}
		line, _ := json.Marshal(made)
		lines = append(lines, string(line))
	}
	all := "[\n" + strings.Join(lines, ",\n") + "\n]\n"
	if err := os.WriteFile(os.Args[2], []byte(all), 0o644); err != nil {
		panic(err)
	}
	fmt.Println(len(lines), "objects")
}

func encode(known *runtime.Scheme, decoder runtime.Decoder, document []byte) (*stored, error) {
	asJSON, err := yaml.YAMLToJSON(document)
	if err != nil {
		return nil, err
	}
	object, kind, err := decoder.Decode(asJSON, nil, nil)
	value := bytes.NewBuffer(nil)
	free := bytes.NewBuffer(nil)
	if runtime.IsNotRegisteredError(err) {
		// A custom resource: it is stored as JSON.
		value.Write(asJSON)
		value.WriteString("\n")
	} else if err != nil {
		return nil, err
	} else {
		object.GetObjectKind().SetGroupVersionKind(*kind)
		if err := protobuf.NewSerializer(known, known).Encode(object, value); err != nil {
			return nil, err
		}
		if asJSON, err = json.Marshal(object); err != nil {
			return nil, err
		}
		if holder, err := meta.Accessor(object); err != nil {
			return nil, err
		} else if len(holder.GetFinalizers()) > 0 || kind.Kind == "Namespace" {
			holder.SetFinalizers(nil)
			if namespace, ok := object.(*corev1.Namespace); ok {
				namespace.Spec.Finalizers = nil
			}
			if err := protobuf.NewSerializer(known, known).Encode(object, free); err != nil {
				return nil, err
			}
		}
	}
	shown, err := show(asJSON)
	if err != nil {
		return nil, err
	}
	var named struct{ Kind string }
	_ = json.Unmarshal(asJSON, &named)
	return &stored{Kind: named.Kind, Value: value.Bytes(), YAML: string(shown), Free: free.Bytes()}, nil
}

// show adds and removes the fields of a stored object as the API server and kubectl do.
func show(asJSON []byte) ([]byte, error) {
	var whole map[string]any
	if err := yaml.Unmarshal(asJSON, &whole); err != nil {
		return nil, err
	}
	metadata := whole["metadata"].(map[string]any)
	metadata["resourceVersion"] = "48211907"
	delete(metadata, "managedFields")
	if spec, ok := whole["spec"].(map[string]any); ok && whole["kind"] == "StatefulSet" {
		claims, _ := spec["volumeClaimTemplates"].([]any)
		for _, claim := range claims {
			claim.(map[string]any)["apiVersion"] = "v1"
			claim.(map[string]any)["kind"] = "PersistentVolumeClaim"
		}
	}
	return yaml.Marshal(whole)
}
