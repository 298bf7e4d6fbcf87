module portcullis/instructions

go 1.24
