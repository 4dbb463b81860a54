// Replays requests through llama-swap's matrix solver and prints each model that it loads.
package main

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"

	"peer/matrix"
)

func main() {
	var given struct {
		Vars              map[string]string
		Costs             map[string]int
		Sets              []matrix.Definition
		Preload, Requests []string
	}
	if err := json.NewDecoder(os.Stdin).Decode(&given); err != nil {
		panic(err)
	}
	program, err := matrix.Compile(given.Sets, func(key string) (string, bool) {
		name, known := given.Vars[key]
		return name, known
	})
	if err != nil {
		panic(err)
	}
	running := given.Preload
	for _, model := range given.Requests {
		if slices.Contains(running, model) {
			continue
		}
		evicted := program.Solve(model, running, given.Costs).Evict
		running = slices.DeleteFunc(running, func(m string) bool { return slices.Contains(evicted, m) })
		running = append(running, model)
		fmt.Println(model)
	}
}
