package adminpb

// MaxProfileSeconds bounds DiagnoseRequest.CpuSeconds.
const MaxProfileSeconds = 60
