module gocloud.dev

go 1.25.0
